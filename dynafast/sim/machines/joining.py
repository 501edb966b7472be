"""Lets a machine of the simulator join a cluster: does in virtual time what ``net/start.py`` does in a real process."""

from collections.abc import Callable
from functools import partial

from dynafast._ext.codec import FrameReader
from dynafast._ext.sim.wires import End
from dynafast.core.membership.join import asking, enter, greeting, response_in
from dynafast.errors import RefusedError
from dynafast.shell.joining import TRY_NS, Seeds
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.network import Owner
from dynafast.sim.machines.world import EPOCH_MS, MS


class Joiner(Owner):
    """Asks one seed after another to let a new node join, and calls ``done(error code or None)`` at the end."""

    def __init__(
        self,
        host: Host,
        seeds: list[str],
        done: Callable[[str | None], None],
        *,
        replace: str | None = None,
        replace_host: str | None = None,
    ) -> None:
        self._host = host
        self.place = host.name
        self._seeds = Seeds(seeds, host.world.now)
        self._done = done
        self._try = 0  # the number of the present try; it rises again when that is over
        self._entry = host.first_entry()
        self._request = greeting(self._entry) + asking(
            self._entry, replace=replace, replace_host=replace_host, wishes={}
        )
        self._ask_next()

    def _ask_next(self) -> None:
        if self._seeds.is_over(self._host.world.now):
            self._finish("not-reached")
            return
        pause_ns, seed = self._seeds.next()
        self._host.world.after(pause_ns, self._ask, seed)

    def _ask(self, seed: str) -> None:
        self._try += 1
        target = self._host.network.directory[seed]
        self._reader = FrameReader()
        self._host.network.connect(self, target.name, target.listening, partial(self._connected, self._try))
        self._host.world.after(TRY_NS, self._again, self._try)

    def _again(self, number: int) -> None:
        """Ask the next seed if the try with that number is still the present one: it has failed, or takes too long."""
        if number == self._try:
            self._try += 1
            self._ask_next()

    def _connected(self, number: int, end: End | None) -> None:
        if end is None:
            self._again(number)
        elif number != self._try:
            self._host.network.close(end)
        else:
            end.tag = number
            self._host.network.send(end, self._request)

    def received(self, end: End, data: bytes) -> None:
        """See `Owner`."""
        if end.tag != self._try:
            return
        for message in self._reader.feed(data):
            try:
                answer = response_in(message)
            except RefusedError as error:
                self._host.network.close(end)
                if self._seeds.may_pass(error.code, self._host.world.now):
                    self._again(self._try)
                else:
                    self._finish(error.code)
                return
            if answer is not None:
                self._host.network.close(end)
                system_ms = EPOCH_MS + self._host.world.now // MS + self._host.skew_ms
                self._host.boot(enter(self._host.disk, self._entry, answer, system_ms=system_ms), self._entry)
                self._finish(None)
                return

    def ended(self, end: End) -> None:
        """See `Owner`."""
        if isinstance(end.tag, int):
            self._again(end.tag)

    def _finish(self, code: str | None) -> None:
        self._try += 1
        self._done(code)
