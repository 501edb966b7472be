"""Scenarios for the gateway, on a store in memory. Each is played for every point at which its requests can stall.

A request that a scenario does not finish belongs to a gateway that has died.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any

from dynafast.dynamodb import steps
from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.errors import ApiError, ConditionalCheckFailed
from dynafast.dynamodb.items import locks, receipts, storage, transactions
from dynafast.dynamodb.memory import Memory, sequential
from dynafast.dynamodb.steps import Context, Operation, Step
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Sized, Table
from dynafast.errors import AccessDeniedError
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.dynamodb import workload
from dynafast.sim.dynamodb.history import COLORS
from dynafast.sim.dynamodb.workload import TABLE, Request, Workload
from dynafast.sim.dynamodb.writes import Actions, Alter, ItemWrite

BOTH = {0: "append", 1: "append"}
STEPS_MAX_COUNT = 20  # between two stalls; requests take more only while they wait for a lock


class _Running:
    """A request that advances one step at a time."""

    def __init__(self, memory: Memory, request: Request, *, elsewhere: bool = False) -> None:
        self.done = False
        self._memory = memory
        self._steps = sequential(request(memory.context(own_cache=elsewhere)))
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

    workload = "dynamodb"

    @classmethod
    def play(cls, function: Callable[[Script], None], _recorder: object) -> str:
        """Play a scenario in every way. Raises ViolationError. There is no cluster, so no trace and no digest."""
        counts: list[int] = []
        while True:
            script = cls(counts)
            with workload.few_shards():
                function(script)
            script.memory.run(script.load.audit(script.memory.context()))
            if script.load.unchecked:
                raise ViolationError("serializable", "the history is too tangled to check")
            while counts and script.exhausted.pop():
                counts.pop()
            if not counts:
                return "none"
            counts[-1] += 1

    def __init__(self, counts: list[int]) -> None:
        self.counts = counts
        self.exhausted: list[bool] = []  # for each count: whether a larger one would change nothing
        self.memory = Memory()
        self.load = Workload(self.memory.now)
        self.group = self.load.new_group(deleting=False)
        self.memory.run(workload.create_table(self.memory.context()))

    def own_table(self, first: Actions | None = None) -> None:
        """Continue with items of a table that may be deleted. It does not exist yet, unless it has a *first* write."""
        self.group = self.load.new_group(deleting=True, volatile=True)
        if first is not None:
            self.do(self.create(), self.write(first))

    def table(self, name: str = TABLE) -> Table:
        """Return the present definition of a table."""
        return Table(self.memory.run(catalog.read(name)).table or {})

    def create(self) -> Alter:
        """Return a new CreateTable."""
        return Alter(self.group, create=True)

    def delete(self) -> Alter:
        """Return a new DeleteTable."""
        return Alter(self.group, create=False)

    def write(self, actions: Actions) -> ItemWrite:
        """Return a new write."""
        return ItemWrite(self.load, self.group, actions)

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

    def begin(self, request: Request, *, elsewhere: bool = False) -> _Running:
        """Begin a request, and let it stall."""
        return self.advance(_Running(self.memory, request, elsewhere=elsewhere))

    @contextmanager
    def stalled(self, request: Request, *, elsewhere: bool = False) -> Iterator[None]:
        """Let a request stall for a ``with`` block, and then finish."""
        running = self.begin(request, elsewhere=elsewhere)
        yield
        running.finish()

    def advance(self, running: _Running) -> _Running:
        """Let a request take some more steps, and stall again."""
        if len(self.counts) == len(self.exhausted):
            self.counts.append(0)
        count = self.counts[len(self.exhausted)]
        for _ in range(count):
            running.step()
        self.exhausted.append(running.done or count == STEPS_MAX_COUNT)
        return running


def two_updates(script: Script) -> None:
    """An item is written while an update of it is stalled."""
    script.do(script.write({0: "append"}), script.write({0: "append"}))  # the next write keeps the index key
    with script.stalled(script.write({0: "append"})):
        script.do(script.write({0: "append"}))


def resent_update(script: Script) -> None:
    """A gateway dies in an update that changes an index key. The SDK resends it after another write."""
    script.do(script.write({0: "append"}))
    script.begin(update := script.write({0: "append"}))
    script.do(script.get(0), partial(workload.query_index, script.group, 1), script.write({0: "append"}), update)


def sweep_during_writes(script: Script) -> None:
    """The janitor sweeps the index while the creation of an item is stalled, and again during an update."""
    for color in COLORS:
        with script.stalled(script.write({0: "append"})):
            script.do(janitor.sweep)
        script.do(partial(workload.query_index, script.group, color))


def sweep_during_a_long_stall(script: Script) -> None:
    """The janitor sweeps the index while the creation of an item is stalled for longer than any placeholder lasts."""
    with script.stalled(script.write({0: "append"})):
        script.do(janitor.sweep)
        script.memory.advance(envelope.PLACEHOLDER_S + 1)
    script.do(partial(workload.query_index, script.group, 0))


def query_during_a_creation(script: Script) -> None:
    """An index is queried while the creation of an item is stalled, and again once its placeholder has expired."""
    query = partial(workload.query_index, script.group, 0)
    for item, stall_s in enumerate((0, envelope.PLACEHOLDER_S + 1)):
        write = script.write({item: "append"})
        with script.stalled(write):
            script.memory.advance(stall_s)
            script.do(query)
        script.do(write, query)


def sweep_during_a_transaction(script: Script) -> None:
    """A transaction locks its items after the janitor has passed them, and before it reaches their index entries."""
    with script.stalled(janitor.sweep):
        stalled = script.begin(script.write(BOTH))
    stalled.finish()


def stalled_transaction(script: Script) -> None:
    """Others read and write the items of a stalled transaction, which then continues."""
    script.do(script.write(BOTH))
    with script.stalled(script.write(BOTH)):
        script.do(script.get(0), script.get(1), script.get(0), script.write({1: "append"}))


def abandoned_transaction(script: Script) -> None:
    """A gateway dies in a transaction, and nobody looks at its items for a long time."""
    script.begin(script.write(BOTH))
    script.memory.advance(2 * locks.TOKEN_S)
    script.do(script.get(0), script.get(1))


def reader_outlasts_a_register(script: Script) -> None:
    """A reader meets a lock, and stalls until the transaction is forgotten."""
    with script.stalled(script.write(BOTH)):
        script.do(script.get(0))
        reader = script.begin(script.get(1))
    script.memory.advance(2 * locks.TOKEN_S)
    reader.finish()


def resent_transaction(script: Script) -> None:
    """A stalled transaction is resent. Its first gateway continues after an item was deleted, and dies."""
    stalled = script.begin(transaction := script.write(BOTH))
    script.do(transaction, script.write({0: "toggle"}))
    script.advance(stalled)


def _through(handle: Callable[[Step], Operation[Any]], request: Request) -> Request:
    return lambda context: steps.interpret(sequential(request(context)), handle)


def _as_in_0_6(step: Step) -> Operation[Any]:
    """Delete an item without a placeholder, as a gateway of 0.6.0 does if it has no receipts to keep."""
    if isinstance(step, steps.Write) and step.version and step.value == envelope.encode(envelope.State()):
        step = replace(step, value=None, ttl=None)
    return (yield step)


def _with_a_read_token(step: Step) -> Operation[Any]:
    if isinstance(step, steps.Write):
        raise AccessDeniedError("this token may only read", code="forbidden")
    return (yield step)


def transactions_during_a_read(script: Script) -> None:
    """While two items are read together, transactions change one of them, and create and delete the other."""
    script.do(script.write({1: "append"}))
    reader = script.begin(partial(workload.get_together, script.group, [0, 1]))
    script.do(script.write({0: "toggle", 1: "append"}))
    script.advance(reader)
    script.do(_through(_as_in_0_6, script.write({0: "toggle", 1: "append"})))
    reader.finish()


def _evade(
    script: Script,
    *,
    reading: Callable[[Step], Operation[Any]] = steps.perform,
    writing: Callable[[Step], Operation[Any]] = steps.perform,
    stall_s: float = 0.0,
) -> None:
    """Let exactly one of two items exist, but never the one that a reader of both is looking at."""
    script.do(script.write({1: "append"}))
    script.memory.advance(receipts.KEPT_S)  # or its receipt would leave a placeholder
    reader = _Running(script.memory, _through(reading, partial(workload.get_together, script.group, [0, 1])))
    for _ in range(STEPS_MAX_COUNT):
        reader.step()
        script.do(_through(writing, script.write({0: "toggle", 1: "toggle"})))
        script.memory.advance(stall_s)
    reader.finish()


def item_evades_a_read(script: Script) -> None:
    """Two items take turns to be absent, by transactions of a gateway that leaves no placeholders."""
    _evade(script, writing=_as_in_0_6)


def item_evades_a_read_token(script: Script) -> None:
    """Two items take turns to be absent, and their reader may not write."""
    _evade(script, reading=_with_a_read_token)


def item_evades_a_slow_read(script: Script) -> None:
    """Two items take turns to be absent, and each placeholder has expired when their reader comes to it."""
    _evade(script, reading=_with_a_read_token, stall_s=envelope.PLACEHOLDER_S + 1)


def creation_during_a_backfill(script: Script) -> None:
    """An index is added and filled while the creation of an item is stalled."""
    with script.stalled(script.write({0: "append"})):
        script.do(workload.add_index, janitor.rewrite, elsewhere=True)


def update_during_a_backfill(script: Script) -> None:
    """An index is added and filled while an update is stalled. Its gateway continues, and dies."""
    script.do(script.write({0: "append"}))
    stalled = script.begin(script.write({0: "append"}))
    script.do(workload.add_index, janitor.rewrite, elsewhere=True)
    script.advance(stalled)


def _late_copy(script: Script, request: Request, *meanwhile: Request, stall_s: float = 0.0) -> None:
    """Let a request stall, answer its resend, run other requests, and let the first copy continue."""
    with script.stalled(request):
        script.memory.advance(1)
        script.do(request, *meanwhile, elsewhere=True)
        script.memory.advance(stall_s)


def late_delete(script: Script) -> None:
    """The late copy of a DeleteItem meets a newer item."""
    script.do(script.write({0: "append"}))
    _late_copy(script, script.write({0: "delete"}), script.write({0: "append"}))


def late_delete_of_nothing(script: Script) -> None:
    """The late copy of a DeleteItem that has found no item meets one."""
    _late_copy(script, script.write({0: "delete"}), script.write({0: "append"}))


def late_refused_write(script: Script) -> None:
    """The condition of a write fails for its resend, and holds for its late copy."""
    script.do(script.write({0: "append"}))
    _late_copy(script, script.write({0: "create"}), script.write({0: "delete", 1: "append"}))


def late_canceled_transaction(script: Script) -> None:
    """A transaction is canceled for its resend, and could commit for its late copy."""
    _late_copy(script, script.write({0: "require", 1: "append"}), script.write({0: "append"}))


def transaction_canceled_behind_its_back(script: Script) -> None:
    """Two copies of a transaction run at once, while its condition comes and goes."""
    script.do(script.write({0: "append"}))
    with script.stalled(transaction := script.write({0: "require", 1: "append"})):
        script.do(script.write({0: "delete"}))
        second = script.begin(transaction)
        script.do(script.write({0: "append"}))
    second.finish()


def copy_outlasts_its_receipt(script: Script) -> None:
    """An item is created by a resend and deleted, and the first copy sleeps until all receipts have expired."""
    _late_copy(script, script.write({0: "append"}), script.write({0: "delete"}), stall_s=2 * receipts.KEPT_S)


def _crowd(script: Script, count: int) -> Request:
    """Return so many requests that leave item 0 as it is, apart from its receipts. The history is spared them."""

    def crowd(context: Context) -> Operation[None]:
        table, key = (yield from workload.table_of(script.group, context)), workload.key_of(script.group, 0)
        for _ in range(count):
            yield from storage.change(
                replace(context, request_id=f"crowd {script.group.now()}"), table, key, lambda old: (old, {})
            )

    return crowd


def copy_arrives_after_many_writes(script: Script) -> None:
    """A copy is delayed on its way to a gateway, while the item gives more responses than it keeps."""
    script.do(update := script.write({0: "append"}), _crowd(script, 2 * receipts.KEPT_MAX_COUNT))
    _Running(script.memory, update).finish()


def late_copy_on_a_hot_item(script: Script) -> None:
    """A copy stalls while the item answers more requests than it remembers."""
    count = receipts.KEPT_MAX_COUNT + (receipts.GROUPS_MAX_COUNT + 1) * receipts.GROUP_COUNT
    _late_copy(script, script.write({0: "append"}), _crowd(script, count))


def late_delete_table(script: Script) -> None:
    """The late copy of a DeleteTable meets the table that has replaced the deleted one."""
    script.own_table()
    script.do(script.create())
    _late_copy(script, script.delete(), script.create(), script.write({0: "append"}))


def late_refused_table_operations(script: Script) -> None:
    """DeleteTable and CreateTable are refused for their resends, and would succeed for their late copies."""
    script.own_table()
    _late_copy(script, script.delete(), script.create())
    _late_copy(script, script.create(), script.delete())


def late_write_to_a_new_table(script: Script) -> None:
    """A write is answered while there is no table, another by a table that is then replaced."""
    script.own_table()
    _late_copy(script, script.write({0: "append"}), script.create())
    _late_copy(script, script.write({0: "append"}), script.delete(), script.create())


def requests_after_a_deletion(script: Script) -> None:
    """A gateway uses its cached definition while others report that the table is gone."""
    script.own_table({0: "append"})
    script.begin(script.delete(), elsewhere=True)
    for look in (workload.list_tables, workload.describe):
        script.begin(partial(look, script.group), elsewhere=True)
    script.do(script.write({0: "append"}))


def _overlap_a_purge(script: Script, request: Callable[[], Request]) -> None:
    """Delete and purge a table with two items while a request on it is stalled."""
    script.own_table(BOTH)
    with script.stalled(request(), elsewhere=True):
        script.do(script.delete(), janitor.purge, elsewhere=True)


def creation_during_a_purge(script: Script) -> None:
    """A write that needs an absent item overlaps the purge of that item."""
    _overlap_a_purge(script, lambda: script.write({0: "create"}))


def refusal_during_a_purge(script: Script) -> None:
    """A transaction that needs a present item overlaps the purge of that item."""
    _overlap_a_purge(script, lambda: script.write({0: "require", 1: "append"}))


def get_during_a_purge(script: Script) -> None:
    """A GetItem overlaps the purge of its table."""
    _overlap_a_purge(script, lambda: script.get(0))


def get_together_during_a_purge(script: Script) -> None:
    """A TransactGetItems overlaps the purge of its table."""
    _overlap_a_purge(script, lambda: partial(workload.get_together, script.group, [0, 1]))


def query_during_a_purge(script: Script) -> None:
    """A Query overlaps the purge of its table."""
    _overlap_a_purge(script, lambda: partial(workload.query, script.group))


def index_query_during_a_purge(script: Script) -> None:
    """A Query of an index overlaps the purge of its table."""
    _overlap_a_purge(script, lambda: partial(workload.query_index, script.group, 0))


def read_just_after_a_lease(script: Script) -> None:
    """The janitor purges as early as it may, while a read still trusts its definition."""
    script.own_table({0: "append"})
    with script.stalled(script.get(0), elsewhere=True):
        script.begin(script.delete(), elsewhere=True)
        script.do(janitor.purge, elsewhere=True)


def transaction_across_a_deleted_table(script: Script) -> None:
    """A transaction writes one table if an item of another is absent. That item is there until its table is purged."""
    lasting = script.group
    script.own_table({0: "append"})

    def absent(old: Sized | None) -> None:
        if old is not None:
            raise ConditionalCheckFailed

    def transact(context: Context) -> Operation[None]:
        actions = []
        for group, decide in ((script.group, absent), (lasting, lambda _: script.load.item(lasting, 0, "wrong,"))):
            table = yield from workload.table_of(group, context)
            actions.append(transactions.Action(table, workload.key_of(group, 0), decide))
        yield from transactions.write(context, actions, token=None, fingerprint=b"")

    with script.stalled(transact, elsewhere=True):
        script.do(script.delete(), janitor.purge, elsewhere=True)


def index_becomes_active(script: Script) -> None:
    """A gateway caches a definition just before the backfill of an index ends."""
    script.do(workload.add_index, elsewhere=True)
    with script.stalled(janitor.rewrite, elsewhere=True):
        script.do(script.get(0))
    script.do(workload.read_active_indexes)


def index_deleted_during_a_query(script: Script) -> None:
    """An index is deleted while it is queried, and a write stops maintaining it."""
    script.do(script.write({0: "append"}), script.write({0: "append"}), workload.add_index, janitor.rewrite)
    with script.stalled(partial(workload.query_index, script.group, 1, index=workload.LATE_INDEX)):
        script.begin(workload.delete_index, elsewhere=True)
        script.do(script.write({0: "append"}), elsewhere=True)


def item_moves_during_a_scan(script: Script) -> None:
    """An item changes its index key, back and forth, while the index is scanned."""
    for _ in COLORS:
        script.do(script.write({0: "append"}))
        with script.stalled(workload.scan_index):
            script.do(script.write({0: "append"}))


def clock_far_ahead(script: Script) -> None:
    """A gateway whose clock is past the TTL of an item writes it."""
    script.memory.clock_error_s = 2 * workload.LIFETIME_S
    script.do(script.write({0: "append"}), script.write({1: "append", 2: "append"}))
    script.memory.advance(2 * envelope.GRACE_S)


def _misinformed(request: Request, context: Context) -> Operation[object]:
    """Perform a request with a cluster time that is far ahead, until the response to a write corrects it."""
    error_s = 2 * workload.LIFETIME_S

    def handle(step: Step) -> Operation[Any]:
        nonlocal error_s
        if isinstance(step, steps.Write):
            error_s = 0
        return (yield step)

    return steps.interpret(sequential(request(replace(context, time=lambda: context.time() + error_s))), handle)


def cluster_time_is_reset(script: Script) -> None:
    """A gateway writes items, and refuses to, before it has learned that the cluster's time was set back."""
    for actions in ({0: "append"}, {0: "create"}, {1: "append", 2: "append"}):
        script.do(partial(_misinformed, script.write(actions)))
        script.memory.advance(2 * envelope.GRACE_S)


def _among_plain_writes(script: Script, transaction: Request) -> None:
    """Let another gateway write item 0 after every third step of a transaction, unless that holds it."""
    script.do(script.write({0: "append"}), script.write({1: "append"}))
    address, running = script.table().address(workload.key_of(script.group, 0)), _Running(script.memory, transaction)
    for _ in range(STEPS_MAX_COUNT):
        if not script.memory.contents()[address].startswith(envelope.LOCK):
            script.do(_crowd(script, 1))
        for _ in range(3):
            running.step()
    if not running.done:
        raise ViolationError("transactions-progress", "plain writes have starved a transaction")


def transaction_among_plain_writes(script: Script) -> None:
    """An item of a transaction is written more often than that can read it, make its register and lock it."""
    _among_plain_writes(script, script.write(BOTH))


def read_among_plain_writes(script: Script) -> None:
    """An item that is read together with others never stays the same for two rounds."""
    _among_plain_writes(script, partial(workload.get_together, script.group, [0, 1, 2]))
