"""The calls of a client, written once for both shells: what each one asks of the nodes, and in which order.

A call is a generator. It yields `Wait`, to go on when a ticket is settled or a time has come, and `Run`, to have a
function of the user called without any lock. It returns the result of the call. The shell goes through a call by
`advance`, and cancels it by `close`, at any point. `dynafast._ext.client.exchange` takes each request to its answer. A
call that is one request needs no generator, but is the `Exchange` itself.

May not: touch a socket, a clock or a random source; wait.
"""

from dynafast.client.calls.admin import CHECK_S
from dynafast.client.calls.base import CallSteps, Run, Step, asked
from dynafast.client.calls.bulk import batches
from dynafast.client.calls.defaults import Defaults
from dynafast.client.calls.items import ItemCalls
from dynafast.client.calls.keys import KeyCalls
from dynafast.client.calls.limits import LimitCalls
from dynafast.client.calls.restore import RestoreCalls
from dynafast.client.results import Resolver

__all__ = ["CHECK_S", "Call", "CallSteps", "Defaults", "Run", "Step", "asked", "batches"]


class Call(KeyCalls, ItemCalls, RestoreCalls, LimitCalls):
    """One call of a client. Each public method begins one kind of call, and returns its steps.

    `Caller` describes the arguments.
    """

    __slots__ = ()

    def tuned(self, resolver: Resolver | None, defaults: Defaults) -> Call:
        """Return this call, which has not begun, with another resolver and with default quorums."""
        call = _TunedCall(self._core, self._owner, resolver)
        call._read_options, call._write_options = defaults.read_options, defaults.write_options
        return call


class _TunedCall(Call):
    __slots__ = ("_read_options", "_write_options")
