"""Lets a Redis command ask other nodes about what they keep in memory: subscriptions and scripts.

No command waits for a suspected peer.
"""

from collections.abc import Callable, Generator
from typing import Any, TypeGuard

from dynafast._ext.data.values import CommandError
from dynafast._ext.request.view import Peer
from dynafast.core.background.responses import Responses
from dynafast.core.background.runner import BackgroundRunner
from dynafast.core.cluster.state import ClusterState
from dynafast.core.redis.steps import Survey
from dynafast.errors import DynafastError
from dynafast.protocol import Op

RESPONSE_MS = 1000
IN_FLIGHT_MAX = 8192  # requests of all surveys of a node
UNAWAITED_MAX = 128  # further requests, to suspected peers

Results = dict[bytes, Any]  # node id -> its result, for the peers that have responded in time


def are_words(field: object) -> TypeGuard[list[bytes]]:
    """Whether a field of a peer's message is a list of byte strings."""
    return isinstance(field, list) and all(isinstance(item, bytes) for item in field)


class Surveys:
    """The surveys of one node."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        self._cluster, self._runner = cluster, runner
        self._in_flight = self._unawaited = 0

    def ask(self, op: Op, fields: list[Any], peers: list[bytes] | None = None) -> Generator[Survey, Any, Results]:
        """As steps of a command, ask *peers*: by default all responsive ones that know *op*. Raises CommandError."""
        if peers is None:
            peers = [peer.id for peer in self._knowing(op) if not peer.suspected]
        if self._in_flight + len(peers) > IN_FLIGHT_MAX:
            raise CommandError("too many commands are waiting for other nodes: try again", "OVERLOADED")
        results: Results = (yield Survey(peers, op, fields)) if peers else {}
        return results

    def tell(self, op: Op, fields: list[Any]) -> Generator[Survey, Any, None]:
        """Do as `ask`, for a request that changes something. Suspected peers get it too, in case they recover."""
        for peer in self._knowing(op):
            if peer.suspected and self._unawaited < UNAWAITED_MAX:
                self._unawaited += 1
                self._runner.call(peer, op, fields, RESPONSE_MS, self._forget)
        yield from self.ask(op, fields)

    def _forget(self, _result: object, _error: DynafastError | None) -> None:
        self._unawaited -= 1

    def _knowing(self, op: Op) -> list[Peer]:
        return [peer for peer in self._cluster.linked_peers() if self._cluster.knows(peer, op)]

    def run(self, survey: Survey, done: Callable[[Results], None]) -> None:
        """Do the step that `ask` has yielded. Call *done* once each peer has responded or failed."""

        def heard(_peer: Peer, _result: object, _error: DynafastError | None) -> None:
            self._in_flight -= 1

        def conclude(responses: Responses) -> None:
            done({peer.id: result for peer, result in responses.results.items()})

        requests = {self._cluster.peers[id]: survey.fields for id in survey.peers}
        self._in_flight += len(requests)
        self._runner.ask_all(survey.op, requests, RESPONSE_MS, conclude, heard=heard)
