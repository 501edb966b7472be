"""Scenarios for the gateway, on a store in memory. Each is played for every point at which its requests can stall.

A request that a scenario does not finish belongs to a gateway that has died.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from dynafast.dynamodb import janitor, locks
from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.memory import Memory, sequential
from dynafast.sim.dynamodb import workload
from dynafast.sim.dynamodb.workload import Actions, Request, Workload, Write
from dynafast.sim.history import ViolationError

BOTH = {0: "append", 1: "append"}
STEPS_MAX_COUNT = 20  # between two stalls; requests take more only while they wait for a lock


class _Running:
    """A request that advances one step at a time."""

    def __init__(self, memory: Memory, request: Request) -> None:
        self.done = False
        self._memory = memory
        self._steps = sequential(request(memory.context()))
        self._result: Any = None

    def step(self) -> None:
        """Perform the next step, if there is one."""
        self.done = True
        with suppress(StopIteration, ApiError):
            self._result = self._memory.perform(self._steps.send(self._result))
            self.done = False

    def finish(self) -> None:
        """Perform all remaining steps."""
        while not self.done:
            self.step()


class Script:
    """One way to play a scenario. *counts* has the steps that each call of `advance` takes, and grows by zeros."""

    def __init__(self, counts: list[int]) -> None:
        self.counts = counts
        self.exhausted: list[bool] = []  # for each count: whether a larger one would change nothing
        self.memory, self.workload = Memory(), Workload()
        self.group = self.workload.new_group(deleting=False)
        self.memory.run(workload.create_table(self.memory.context()))

    def write(self, actions: Actions) -> Write:
        """Return a new write."""
        return Write(self.workload, self.group, actions)

    def get(self, item: int) -> Request:
        """Return a read."""
        return partial(workload.get, self.group, item)

    def do(self, *requests: Request, elsewhere: bool = False) -> None:
        """Run requests that must succeed. *elsewhere*: at another gateway, so that the cache does not learn of them."""
        for request in requests:
            try:
                self.memory.run(request(self.memory.context(own_cache=elsewhere)))
            except ApiError as error:
                raise ViolationError("healthy-serves", f"a stalled request has made another fail: {error!r}") from error

    def begin(self, request: Request) -> _Running:
        """Begin a request, and let it stall."""
        return self.advance(_Running(self.memory, request))

    def advance(self, running: _Running) -> _Running:
        """Let a request take some more steps, and stall again."""
        if len(self.counts) == len(self.exhausted):
            self.counts.append(0)
        count = self.counts[len(self.exhausted)]
        for _ in range(count):
            running.step()
        self.exhausted.append(running.done or count == STEPS_MAX_COUNT)
        return running


SCENARIOS: dict[str, Callable[[Script], None]] = {}


def scenario(function: Callable[[Script], None]) -> Callable[[Script], None]:
    """Register a scenario under its function's name."""
    SCENARIOS[function.__name__.replace("_", "-")] = function
    return function


def play(name: str) -> ViolationError | None:
    """Play a scenario in every way, and return the first violation."""
    counts: list[int] = []
    while True:
        script = Script(counts)
        try:
            SCENARIOS[name](script)
            script.memory.run(script.workload.audit(script.memory.context()))
        except ViolationError as violation:
            return violation
        while counts and script.exhausted.pop():
            counts.pop()
        if not counts:
            return None
        counts[-1] += 1


@scenario
def two_updates(script: Script) -> None:
    """An item is written while an update of it is stalled."""
    script.do(script.write({0: "append"}), script.write({0: "append"}))  # the next write keeps the index key
    stalled = script.begin(script.write({0: "append"}))
    script.do(script.write({0: "append"}))
    stalled.finish()


@scenario
def resent_update(script: Script) -> None:
    """A gateway dies in an update that changes an index key. The SDK resends it after another write."""
    script.do(script.write({0: "append"}))
    script.begin(update := script.write({0: "append"}))
    script.do(script.get(0), partial(workload.query_index, script.group, 1), script.write({0: "append"}), update)


@scenario
def sweep_during_writes(script: Script) -> None:
    """The janitor sweeps the index while the creation of an item is stalled, and again during an update."""
    for color in workload.COLORS:
        stalled = script.begin(script.write({0: "append"}))
        script.do(janitor.sweep)
        stalled.finish()
        script.do(partial(workload.query_index, script.group, color))


@scenario
def sweep_during_a_transaction(script: Script) -> None:
    """A transaction locks its items after the janitor has passed them, and before it reaches their index entries."""
    sweep = script.begin(janitor.sweep)
    stalled = script.begin(script.write(BOTH))
    sweep.finish()
    stalled.finish()


@scenario
def stalled_transaction(script: Script) -> None:
    """Others read and write the items of a stalled transaction, which then continues."""
    script.do(script.write(BOTH))
    stalled = script.begin(script.write(BOTH))
    script.do(script.get(0), script.get(1), script.get(0), script.write({1: "append"}))
    stalled.finish()


@scenario
def abandoned_transaction(script: Script) -> None:
    """A gateway dies in a transaction, and nobody looks at its items for a long time."""
    script.begin(script.write(BOTH))
    script.memory.advance(2 * locks.TOKEN_S)
    script.do(script.get(0), script.get(1))


@scenario
def reader_outlasts_a_register(script: Script) -> None:
    """A reader meets a lock, and stalls until the transaction is forgotten."""
    stalled = script.begin(script.write(BOTH))
    script.do(script.get(0))
    reader = script.begin(script.get(1))
    stalled.finish()
    script.memory.advance(2 * locks.TOKEN_S)
    reader.finish()


@scenario
def resent_transaction(script: Script) -> None:
    """A stalled transaction is resent. Its first gateway continues after an item was deleted, and dies."""
    stalled = script.begin(transaction := script.write(BOTH))
    script.do(transaction, script.write({0: "toggle"}))
    script.advance(stalled)


@scenario
def transactions_during_a_read(script: Script) -> None:
    """While two items are read together, transactions change one of them, and create and delete the other."""
    script.do(script.write({1: "append"}))
    reader = script.begin(partial(workload.get_together, script.group, [0, 1]))
    script.do(script.write({0: "toggle", 1: "append"}))
    script.advance(reader)
    script.do(script.write({0: "toggle", 1: "append"}))
    reader.finish()


@scenario
def item_evades_a_read(script: Script) -> None:
    """Exactly one of two items exists, but never the one that a reader of both is looking at."""
    script.do(script.write({1: "append"}))
    reader = _Running(script.memory, partial(workload.get_together, script.group, [0, 1]))
    for _ in range(STEPS_MAX_COUNT):
        reader.step()
        script.do(script.write({0: "toggle", 1: "toggle"}))
    reader.finish()


@scenario
def creation_during_a_backfill(script: Script) -> None:
    """An index is added and filled while the creation of an item is stalled."""
    stalled = script.begin(script.write({0: "append"}))
    script.do(workload.add_index, janitor.rewrite, elsewhere=True)
    stalled.finish()


@scenario
def update_during_a_backfill(script: Script) -> None:
    """An index is added and filled while an update is stalled. Its gateway continues, and dies."""
    script.do(script.write({0: "append"}))
    stalled = script.begin(script.write({0: "append"}))
    script.do(workload.add_index, janitor.rewrite, elsewhere=True)
    script.advance(stalled)
