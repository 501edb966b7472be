"""What a benchmark reads from the cluster during a load: the ring, and the nodes' slow logs."""

import sys
import threading
import time
from array import array
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import NamedTuple

from dynafast._ext.client.ring import RingMap
from dynafast.client.blocking import Client
from dynafast.client.top import read_top
from dynafast.errors import ConfigError, DynafastError
from dynafast.load.plan import Routes
from dynafast.load.target import resolve
from dynafast.protocol import NO_NODE

INTERVAL_S = 1.0
SLOW_REQUESTS_MAX = 10_000
WAITS_SHOWN = 5


@contextmanager
def repeating(
    action: Callable[[], None],
    pause_s: float = INTERVAL_S,
    ended: threading.Event | None = None,
    *,
    only_reads: bool = False,
) -> Iterator[None]:
    """Call *action* in a thread after each pause, for the length of a ``with`` statement.

    The end of the statement sets *ended*, which a long action can watch. It waits for the action, unless Ctrl-C
    has ended it and the action *only_reads*, since a frozen node may hold up that read.
    """
    ended = ended or threading.Event()

    def repeat() -> None:
        while not ended.wait(pause_s):
            action()

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        if not (only_reads and isinstance(sys.exception(), KeyboardInterrupt)):
            thread.join()


class Router:
    """Turns the cluster's ring into the routes of one load.

    Attributes:
        nodes: the members at the start, and the client's own addresses, which may be all that it can reach.
        names: the name of each of those, or its address if no member has that.
        routes: the replicas of each partition among those nodes, with slow and dead ones last.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        described = client.ring()
        self.cluster_id: bytes = described["cluster"]
        self._replicas: int = described["replicas"]
        self._ring = RingMap(described)
        endpoints = {}
        for address in (*self._ring.addresses, *client._core.seeds):
            with suppress(ConfigError):  # a dead node may have lost its name
                endpoints[address] = resolve(address)
        self.nodes = tuple(dict.fromkeys(endpoints.values()))
        self._indexes = {address: self.nodes.index(endpoint) for address, endpoint in endpoints.items()}
        members = {node["address"]: node["name"] for node in described["nodes"]}
        names = {index: members.get(address, address) for address, index in reversed(self._indexes.items())}
        self.names = tuple(names[index] for index in range(len(self.nodes)))
        self.routes = self._make_routes()

    def refresh(self) -> None:
        """Read the ring again. If no node responds, keep the routes."""
        with suppress(DynafastError):
            old, new = self._ring, RingMap(self._client.ring())
            if (new.version, new.dead, new.slow) != (old.version, old.dead, old.slow):
                self._ring = new
                self.routes = self._make_routes()

    def _make_routes(self) -> Routes:
        table = array("H")
        for partition in range(self._ring.partitions):
            holders = sorted(self._ring.holders(partition), key=lambda address: address in self._ring.dead)
            table.extend(self._indexes.get(address, NO_NODE) for address in holders)
            table.extend([NO_NODE] * (self._replicas - len(holders)))
        return Routes(table.tobytes(), self._replicas)


class LongWait(NamedTuple):
    """The longest time that a request on *node* has waited for one *cause*, such as "fsync" or "replica n2"."""

    node: str
    cause: str
    ms: float


class SlowLogs:
    """Collects the longest waits since the monotonic time *since*. A slow log is short, so it must be read in time.

    Attributes:
        is_due: set it when requests were too slow. Otherwise `refresh` leaves the nodes alone.
        missing: the nodes whose logs could not be read the last time -> why not.
    """

    def __init__(self, client: Client, since: float) -> None:
        self._client, self._since = client, since
        self._longest: dict[tuple[str, str], float] = {}
        self.is_due = False
        self.missing: dict[str, str] = {}

    def refresh(self) -> None:
        """Read the logs if that is due."""
        if not self.is_due:
            return
        self.is_due = False
        age_max_s = time.monotonic() - self._since
        try:
            report = self._client._run(partial(read_top, limit=SLOW_REQUESTS_MAX, timeout=2 * INTERVAL_S))
        except DynafastError as error:
            self.missing = {"the cluster": str(error)}
            return
        self.missing = report["missing"]
        for request in report["slow"]:
            if request["age_s"] <= age_max_s:
                for wait in request["waits"]:
                    name = request["node"], " ".join([wait["cause"], *wait["nodes"]])
                    self._longest[name] = max(self._longest.get(name, 0), wait["ms"])

    def longest(self) -> list[LongWait]:
        """Return the few longest waits."""
        waits = [LongWait(node, cause, ms) for (node, cause), ms in self._longest.items() if ms >= 1]
        return sorted(waits, key=lambda wait: -wait.ms)[:WAITS_SHOWN]
