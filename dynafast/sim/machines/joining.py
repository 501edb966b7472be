"""Lets a machine of the simulator join a cluster: drives `JoinAttempts` in virtual time."""

from collections.abc import Callable, Mapping
from dataclasses import replace as changed
from functools import partial

from dynafast._ext.sim.wires import End
from dynafast.errors import NotReachedError, RefusedError
from dynafast.protocol import DEFAULT_ZONE
from dynafast.shell.joining import TRY_NS, JoinAttempts, Newcomer
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.network import Owner
from dynafast.sim.machines.world import EPOCH_MS, MS


class Joiner(Owner):
    """Asks one seed after another to let a new node join, and calls ``done(error code or None)`` at the end.

    The node has the name and the address of its machine, unless others are given. With another *address*, its
    operator has not named its host. *wishes* are the settings that the cluster must have.
    """

    def __init__(
        self,
        host: Host,
        seeds: list[str],
        done: Callable[[str | None], None],
        *,
        name: str | None = None,
        address: str | None = None,
        wishes: Mapping[str, object] | None = None,
        replace: str | None = None,
        replace_host: str | None = None,
    ) -> None:
        self._host = host
        self.place = host.name
        self._done = done
        self._try = 0  # the number of the present try; it rises again when that is over
        entry = changed(host.first_entry(), name=name or host.name, address=address or host.address)
        given = {"host", "zone"}
        # A machine that replaces another is started without a zone, and inherits it.
        if replace_host is not None and host.zone is not None:
            entry = changed(entry, zone=DEFAULT_ZONE)
            given.remove("zone")
        newcomer = Newcomer(
            entry=entry,
            given=given,
            has_host=address is None,
            replace=replace,
            replace_host=replace_host,
            wishes=wishes or {},
        )
        self._attempts = JoinAttempts(newcomer, seeds, host.world.now, self._trace)
        self._ask_next()

    def _trace(self, event: str, /, **fields: object) -> None:
        self._host.world.trace(f"{event} {self.place} {fields['seed']}")

    def _ask_next(self) -> None:
        try:
            pause_ns, seed = self._attempts.next_seed(self._host.world.now)
        except NotReachedError:
            self._finish("not-reached")
        else:
            self._host.world.after(pause_ns, self._ask, seed)

    def _ask(self, seed: str) -> None:
        self._try += 1
        target = self._host.network.directory[seed]
        self._host.network.connect(self, target.name, target.listening, partial(self._connected, self._try))
        self._host.world.after(TRY_NS, self._fail, self._try, TimeoutError("no response"))

    def _fail(self, number: int, error: OSError | RefusedError) -> None:
        """Ask the next seed if the try with that number is still the present one, and the error may pass."""
        if number != self._try:
            return
        try:
            self._attempts.fail(error, self._host.world.now)
        except RefusedError as refusal:
            self._finish(refusal.code)
        else:
            self._try += 1
            self._ask_next()

    def _connected(self, number: int, end: End | None) -> None:
        if end is None:
            self._fail(number, ConnectionRefusedError("no connection"))
        elif number != self._try:
            self._host.network.close(end)
        else:
            end.tag = number
            self._host.network.send(end, self._attempts.connected())

    def received(self, end: End, data: bytes) -> None:
        """See `Owner`."""
        host = self._host
        if end.tag != self._try:
            return
        try:
            request = self._attempts.receive(data)
        except RefusedError as error:
            host.network.close(end)
            self._fail(self._try, error)
            return
        if request:
            host.network.send(end, request)
        elif self._attempts.is_admitted:
            host.network.close(end)
            system_ms = EPOCH_MS + host.world.now // MS + host.skew_ms
            host.boot(*self._attempts.enter(host.disk, system_ms=system_ms))
            self._finish(None)

    def ended(self, end: End) -> None:
        """See `Owner`."""
        if isinstance(end.tag, int):
            self._fail(end.tag, ConnectionResetError("the connection has ended"))

    def _finish(self, code: str | None) -> None:
        self._try += 1
        self._done(code)
