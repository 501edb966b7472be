"""The steps of ``dynafast demo``: store files, read them back and compare, while nodes join, die, return and leave.

The client, the changes of the cluster, the reading of files and the output are passed in. This module never retries: a
request that the client gives up counts as a failure.
"""

import math
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Protocol

import trio

from dynafast.client.results import GetResult, PutResult
from dynafast.demo.corpus import Corpus, Item
from dynafast.errors import DynafastError

IN_FLIGHT = 32  # requests at a time; low: the cluster idles; high: more files in memory, and higher latencies
IN_FLIGHT_AT_KILL = 16  # a node is killed while at least so many requests are under way
POLL_S = 0.01


class Client(Protocol):
    """The part of `dynafast.AsyncClient` that the demo uses."""

    async def put(self, key: bytes, value: bytes) -> PutResult:
        """Store *value* under *key*. Raises `DynafastError`."""

    async def get(self, key: bytes) -> GetResult:
        """Return what is stored under *key*. Raises `DynafastError`."""


class Changes(Protocol):
    """The changes of the cluster under load, in the order in which `Run` calls them.

    The methods begin a change and do not wait until the cluster has completed it.
    """

    def grow(self) -> None:
        """Let one more node join. Called when a quarter of the files are stored."""

    def kill(self, in_flight: int) -> None:
        """Kill a node. Called when half of the files are stored, while *in_flight* requests are under way."""

    def restart(self) -> None:
        """Start the killed node again. Called when all files are stored."""

    async def shrink(self) -> None:
        """Let another node leave. Called when a quarter of the files are read back."""


class Teller(Protocol):
    """Shows the progress of the run."""

    def say(self, text: str) -> None:
        """Show one line."""

    def start(self, label: str, total: int) -> None:
        """Begin a stage of *total* steps."""

    def advance(self) -> None:
        """Count one step of the stage as done."""


@dataclass(slots=True)
class Measurements:
    """The measurements of one stage. Latencies are in seconds, one for each request that succeeded."""

    name: str
    latencies: list[float] = field(default_factory=list)
    size: int = 0  # bytes of all values that were stored or read
    done: int = 0  # requests that have ended, failed ones too
    elapsed_s: float = 0.0

    def quantile(self, share: float) -> float:
        """Return the latency that the part *share* (0 to 1) of the requests did not exceed; 0 if there are none."""
        if not self.latencies:
            return 0.0
        return sorted(self.latencies)[math.ceil(share * len(self.latencies)) - 1]


@dataclass(slots=True)
class Outcome:
    """The result of the run. ``failed`` and ``mismatches`` have one sentence for each file concerned."""

    files: int = 0
    size: int = 0
    failed: list[str] = field(default_factory=list)
    mismatches: list[str] = field(default_factory=list)

    @property
    def ok(self) -> bool:
        """Whether every file was stored and read back without a difference."""
        return not self.failed and not self.mismatches

    def line(self) -> str:
        """Return the last line of the demo."""
        return (
            f"demo: {'ok' if self.ok else 'failed'} files={self.files} bytes={self.size}"
            f" failed={len(self.failed)} mismatches={len(self.mismatches)}"
        )


class Run:
    """Stores the files of a corpus and reads them back, with `IN_FLIGHT` requests at a time.

    Args:
        corpus: the files.
        changes: what changes the cluster meanwhile. The kill comes when half of the files are stored and
            `IN_FLIGHT_AT_KILL` requests, or all that are left, are under way.
        read_file: returns the content of a file; called once to store it, and once for each comparison.
        teller: shows the progress.
    """

    def __init__(
        self,
        corpus: Corpus,
        *,
        changes: Changes,
        read_file: Callable[[Path], bytes],
        teller: Teller,
    ) -> None:
        self.outcome = Outcome()
        self.stages: list[Measurements] = []
        self._corpus = corpus
        self._changes, self._read_file, self._teller = changes, read_file, teller
        self._in_flight = 0
        self._stored: list[Item] = []
        self._wrong: set[Item] = set()
        self._sloppy: set[Item] = set()  # their put counted a fallback
        self._converged = False
        self._grown = self._killed = False

    async def run(self, client: Client) -> None:
        """Store all files and read them back while the cluster changes. Failures are in `outcome`."""
        await self._each("put", self._corpus.items, partial(self._store, client))
        self._changes.restart()
        await self._each("get", self._stored, partial(self._compare, client), at_quarter=self._changes.shrink)

    async def read_again(self, client: Client) -> None:
        """Read all files back and compare them once more, after the replicas have converged."""
        self._converged = True
        await self._each("get again", self._stored, partial(self._compare, client))

    async def _each(
        self,
        name: str,
        items: Sequence[Item],
        action: Callable[[Item, Measurements], Awaitable[None]],
        *,
        at_quarter: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        stage = Measurements(name)
        self.stages.append(stage)
        self._teller.start(name, len(items))
        queue = iter(items)
        started = time.perf_counter()
        async with trio.open_nursery() as nursery:
            for _ in range(IN_FLIGHT):
                nursery.start_soon(self._work, queue, action, stage)
            if at_quarter is not None:
                while 4 * stage.done < len(items):
                    await trio.sleep(POLL_S)
                await at_quarter()
        stage.elapsed_s = time.perf_counter() - started

    async def _work(
        self, queue: Iterator[Item], action: Callable[[Item, Measurements], Awaitable[None]], stage: Measurements
    ) -> None:
        for item in queue:
            try:
                await action(item, stage)
            except (DynafastError, OSError) as error:
                self._note(self.outcome.failed, item, f"{stage.name} {_shown(item)}: {error}")
            stage.done += 1
            self._teller.advance()

    async def _store(self, client: Client, item: Item, stage: Measurements) -> None:
        data = self._read_file(item.path)
        written = await self._timed(client.put(item.key, data), stage, len(data))
        if written.receipt.sloppy:
            self._sloppy.add(item)
        self._stored.append(item)
        self.outcome.files += 1
        self.outcome.size += len(data)
        count = len(self._corpus.items)
        if not self._grown and 4 * len(self._stored) >= count:
            self._grown = True
            self._changes.grow()
        left = count - len(self._stored) - len(self.outcome.failed)
        if not self._killed and 2 * len(self._stored) >= count and self._in_flight >= min(IN_FLIGHT_AT_KILL, left):
            self._killed = True
            self._changes.kill(self._in_flight)

    async def _compare(self, client: Client, item: Item, stage: Measurements) -> None:
        found = await self._timed(client.get(item.key), stage, 0)
        stage.size += sum(len(value) for value in found.values)
        if not found.values and not self._converged and (item in self._sloppy or found.receipt.sloppy):
            return  # a sloppy quorum may miss a write until its hints are delivered; `read_again` must find it
        data = self._read_file(item.path)
        if found.values != [data]:
            sizes = [len(value) for value in found.values]
            self._note(
                self.outcome.mismatches,
                item,
                f"{_shown(item)}: {len(data)} bytes were stored, the cluster has {sizes or 'nothing'}",
            )

    def _note(self, sentences: list[str], item: Item, sentence: str) -> None:
        """Record a failure of a file, unless the file has failed before."""
        if item not in self._wrong:
            self._wrong.add(item)
            sentences.append(sentence)

    async def _timed[T](self, request: Awaitable[T], stage: Measurements, size: int) -> T:
        self._in_flight += 1
        started = time.perf_counter()
        try:
            answer = await request
        finally:
            self._in_flight -= 1
        stage.latencies.append(time.perf_counter() - started)
        stage.size += size
        return answer


def _shown(item: Item) -> str:
    return item.key.decode(errors="backslashreplace")
