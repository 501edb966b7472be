"""Moves records from outboxes to a shard, exactly once, however many gateways try at once or die.

A round trims the records of the last batch from their outboxes, *then* reads outboxes, and stores the next batch if its
number is still free. So a published record that is still in an outbox is in the last batch, and whoever has read such a
record loses the race for the next number.
"""

from collections.abc import Iterable
from heapq import merge
from itertools import islice

from dynafast.dynamodb.background import duties, passes
from dynafast.dynamodb.background.passes import Bookmark, Rows
from dynafast.dynamodb.data import envelope, keys
from dynafast.dynamodb.data.envelope import Lock, State
from dynafast.dynamodb.errors import InternalServerError, Throttling
from dynafast.dynamodb.items import locks
from dynafast.dynamodb.items.retries import Retries
from dynafast.dynamodb.steps import Address, Context, InTurn, Operation, Write, perform, together
from dynafast.dynamodb.streams import batches
from dynafast.dynamodb.streams.batches import Batch
from dynafast.dynamodb.streams.records import StreamRecord
from dynafast.dynamodb.tables.integrity import MALFORMED
from dynafast.dynamodb.tables.schema import Space, Stream
from dynafast.protocol.limits import TIMEOUT_MAX_MS

READ_MAX_COUNT = 128  # items of one round
READ_SIZE = 4 * 1024 * 1024  # and their size when they were last seen
TRUSTED_S = 600.0  # how long a number is taken for the last one. After a day, its successor may have come and gone

assert TRUSTED_S + TIMEOUT_MAX_MS / 1000 < batches.KEPT_S, (
    "A publisher must not take the number of an expired batch for one that was never used."
)

Seen = dict[Address, tuple[State, int]]  # states with their versions


class Appender:
    """Publishes to one shard, one call at a time.

    Attributes:
        pending: the items that may have unpublished records, each with the size of its envelope.
        taken: those that a round has taken from there, and not published yet.
    """

    def __init__(self, context: Context, stream: Stream, shard: int) -> None:
        self.pending: dict[Address, int] = {}
        self.taken: dict[Address, int] = {}
        self._context, self._stream, self._key = context, stream, stream.space.key(shard)
        self._last: Batch | None = None  # whose records have been trimmed
        self._last_at = 0.0  # a time at which it had no successor

    def publish(self) -> Operation[None]:
        """Publish the records of all pending items."""
        while not (last := (yield from self._settled())).final and self.pending:
            self._take()
            try:
                yield from self._round(last)
            finally:
                self.pending |= self.taken
                self.taken = {}
        self.pending.clear()

    def close(self) -> Operation[int]:
        """Make sure that nothing more is published, and return the number of the last batch."""
        while not (last := (yield from self._settled())).final:
            yield from self._append(last, Batch(last.number + 1, newest=last.newest, final=True), {})
        return last.number

    def _settled(self) -> Operation[Batch]:
        """Return the last batch, once its author's work is complete."""
        if self._last is None or not self.is_recent():
            self._last, self._last_at = None, self._context.monotonic()
            last = yield from batches.last(self._key)
            previous = (yield from batches.get(self._key, last.number - 1)) if last.number > 1 else None
            yield from self.take_over(previous, last)
            self._last = last
        return self._last

    def is_recent(self) -> bool:
        """Whether a free number after the last known batch proves that it is still the last one."""
        return self._context.monotonic() - self._last_at < TRUSTED_S

    def take_over(self, previous: Batch | None, last: Batch) -> Operation[None]:
        """Do what the author of the last batch may have left undone."""
        return self._complete(previous, last, {})

    def _take(self) -> None:
        size = 0
        for address in list(islice(self.pending, READ_MAX_COUNT)):
            if size < READ_SIZE:
                self.taken[address] = self.pending.pop(address)
                size += self.taken[address]

    def _round(self, last: Batch) -> Operation[None]:
        seen = dict(zip(self.taken, (yield from together(map(self._read, self.taken))), strict=True))
        outboxes = [
            [(address, record) for record in state.outbox if record.stream == self._stream.id]
            for address, (state, _) in seen.items()
        ]
        chosen, left = _split(merge(*outboxes, key=lambda one: one[1].time))  # which keeps the order of each outbox
        if chosen:
            records, names = [record for _, record in chosen], sorted({address.name for address, _ in chosen})
            newest = max(last.newest, *(record.time for record in records))
            if not (yield from self._append(last, Batch(last.number + 1, records, names, newest), seen)):
                return
        self.taken = {address: size for address, size in self.taken.items() if address in left}

    def _read(self, address: Address) -> Operation[tuple[State, int]]:
        try:
            return (yield from unlocked(self._context, address))
        except (InternalServerError, *MALFORMED) as error:  # it must not hold up the other items
            duties.report(InternalServerError(f"An item of {self._stream.arn} cannot be read: {error}"))
            return State(), 0

    def _append(self, last: Batch, batch: Batch, seen: Seen) -> Operation[bool]:
        """Store the successor of the last batch, and return False if somebody else has."""
        self._last, began = None, self._context.monotonic()
        if not self.is_recent() or (version := (yield insertion(self._key, batch))) is None:
            return False
        batch = batch._replace(version=version)
        yield from self._complete(last, batch, seen)
        self._last, self._last_at = batch, began
        return True

    def _complete(self, previous: Batch | None, batch: Batch, seen: Seen) -> Operation[None]:
        """Trim the records of a batch from their outboxes, and let its predecessor expire."""
        ids = {record.id for record in batch.records}
        addresses = map(self._stream.items.address, batch.items)
        work = [perform(InTurn(address, self._trim(address, ids, seen.get(address)))) for address in addresses]
        if previous is not None and previous.number:
            at = batches.address(self._key, previous.number)
            work.append(perform(Write(at, previous.encode(), previous.version, batches.KEPT_S)))
        yield from together(work)

    def _trim(self, address: Address, ids: set[bytes], seen: tuple[State, int] | None) -> Operation[None]:
        retries = Retries(self._context)
        while True:
            state, version = seen or (yield from unlocked(self._context, address))
            if (kept := trimmed(state, ids)) is None:
                return
            if (yield envelope.store(address, kept, version, self._context.time())) is not None:
                return
            if seen is None:
                yield from retries.pause(Throttling("An item is written too often for its outbox to be trimmed"))
            seen = None


def unlocked(context: Context, address: Address) -> Operation[tuple[State, int]]:
    """Read an item once no transaction holds it. A lock is never trimmed: its unlock depends on its version."""
    return locks.unlocked(context, address, Retries(context))


def trimmed(state: State, ids: set[bytes]) -> State | None:
    """Return a state without some records; None: it has none of them."""
    outbox = tuple([record for record in state.outbox if record.id not in ids])
    if len(outbox) == len(state.outbox):
        return None
    return State(state.item, state.epoch, state.expires, state.marks, state.receipts, state.pinned, outbox)


def insertion(key: bytes, batch: Batch) -> Write:
    """Return the step that stores a new batch if its number is free. It does not expire until it has a successor."""
    return Write(batches.address(key, batch.number), batch.encode(), 0)


def _split(found: Iterable[tuple[Address, StreamRecord]]) -> tuple[list[tuple[Address, StreamRecord]], set[Address]]:
    """Return the first records that fit into a batch, and the items of the others."""
    chosen: list[tuple[Address, StreamRecord]] = []
    left, size = set(), 0
    for address, record in found:
        if len(chosen) < batches.RECORDS_MAX_COUNT and size < batches.SIZE_MAX:
            chosen.append((address, record))
            size += len(record.body)
        else:
            left.add(address)
    return chosen, left


class Appenders(list[Appender]):
    """The appenders of all shards of a stream."""

    def __init__(self, context: Context, stream: Stream) -> None:
        super().__init__(Appender(context, stream, shard) for shard in range(stream.shards))

    def add(self, address: Address, size: int) -> None:
        """Make an item pending. Its name begins with the hash of its partition key, which chooses its shard."""
        self[keys.part_of(address.name, len(self))].pending[address] = size


def decoded(items: Space, address: Address, value: bytes | None) -> State | Lock:
    """Return what an envelope holds. One that no gateway can have written counts as an absent item."""
    try:
        return envelope.decode(value) if items.address(address.name) == address else State()
    except (InternalServerError, *MALFORMED):
        return State()


def has_records(stream: Stream, state: State) -> bool:
    """Whether an outbox has records of a stream."""
    return bool(state.outbox) and stream.id in [record.stream for record in state.outbox]


def drain(context: Context, stream: Stream, bookmark: Bookmark | None = None) -> Operation[Appenders]:
    """Publish the records of all writes so far, by a pass over the table instead of the feed."""
    appenders, items = Appenders(context, stream), stream.items

    def publish(rows: Rows) -> Operation[None]:
        for address, value, _ in rows:
            if isinstance(held := decoded(items, address, value), Lock) or has_records(stream, held):
                appenders.add(address, len(value))
        yield from together(appender.publish() for appender in appenders if appender.pending)

    yield from passes.run(context, items, publish, bookmark)
    return appenders
