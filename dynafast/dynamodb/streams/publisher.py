"""The publisher: one gateway at a time follows the change feed of each table with a stream, and publishes its outboxes.

The feed only says where to look. `dynafast.dynamodb.streams.appender` is safe without the feed and the lease.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import islice

import orjson

from dynafast.dynamodb import layout
from dynafast.dynamodb.background import duties, passes
from dynafast.dynamodb.background.passes import Bookmark, Rows
from dynafast.dynamodb.data.envelope import Lock
from dynafast.dynamodb.errors import InternalServerError, ResourceNotFound
from dynafast.dynamodb.items import storage
from dynafast.dynamodb.steps import Address, Context, Follow, Operation, Pause, Read, Start, Write, later, together
from dynafast.dynamodb.streams import appender, outbox
from dynafast.dynamodb.streams.appender import Appender, Appenders
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.integrity import MALFORMED
from dynafast.dynamodb.tables.schema import Stream
from dynafast.errors import BadCursorError, FeedGapError

LEASE = Address(layout.JANITOR_KEY, b"publisher")
LEASE_S = 5.0
LOOK_S = 0.5  # pause between two looks at the catalog
RETRY_S = 0.2
QUIET_S = 0.002  # pause between two pages of the feed while the table is quiet
QUIET_RATE = 50  # records per second up to which a table is quiet,
BURST_COUNT = 200  # and how many more it may have in a burst
GATHER_S = 0.1  # the pause for a busy table: each batch costs two writes, so it should not be tiny
BEHIND_S = 0.02  # the pause while there is much to publish,
BEHIND_SIZE = 256 * 1024  # such as items of so many bytes
CHORES_S = 1.0
LOCKED_S = 5.0  # a lock that lasts so long is resolved. Its gateway may have committed, and died
SAVE_S = 10.0  # between two checkpoints
FORMAT = b"DC1"  # of a checkpoint
BACKLOG_MAX_COUNT = 2048  # items, beyond which the publisher reads no further
EXPIRING_MAX_COUNT = 10_000  # items, beyond which the janitor's sweep deletes them
EXPIRING_S = 3600.0  # and so it does with those that expire later than this
CHORES_MAX_COUNT = 64  # that are done together


def run(context: Context) -> Operation[None]:
    """Publish all streams whenever this gateway has the lease. Never returns."""
    lease = duties.Lease(context, LEASE, LEASE_S)
    yield from together([lease.keep(), supervise(context, lambda: lease.held)])


def supervise(context: Context, is_wanted: Callable[[], bool]) -> Operation[None]:
    """Keep a `Publisher` running for each stream that is not closed, while that is wanted. Never returns."""
    running: dict[str, Publisher] = {}

    def look() -> Operation[None]:
        records = (yield from catalog.records(with_streams=True)) if is_wanted() else {}
        streams = {one.space.prefix: one for record in records.values() for one in record.streams() if not one.ends}
        for name in [name for name in running if name not in streams]:
            running.pop(name).wanted = False
        for name, stream in streams.items():
            if name not in running and (yield Start((publisher := Publisher(context, stream)).run())):
                running[name] = publisher

    return duties.repeat(look, LOOK_S)


class _Load:
    """Tells a busy table from a quiet one. It is a leaky bucket of records."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock, self._leaked_at = clock, clock()
        self._level = 0.0

    def add(self, records: int) -> None:
        self._level += records

    def is_busy(self) -> bool:
        """Whether the bucket overflows. It stops doing so within a second of the last record."""
        now = self._clock()
        level = self._level - (now - self._leaked_at) * QUIET_RATE
        self._level, self._leaked_at = min(max(level, 0), BURST_COUNT + QUIET_RATE), now
        return self._level > BURST_COUNT


class Publisher:
    """Publishes one stream.

    Attributes:
        wanted: whether to continue.
    """

    def __init__(self, context: Context, stream: Stream) -> None:
        self.wanted = True
        self._context, self._stream, self._items = context, stream, stream.items
        self._table = stream.prefix.partition("/")[0]
        self._checkpoint = Address(layout.JANITOR_KEY, b"checkpoint " + stream.space.prefix.encode())
        self._appenders = Appenders(context, stream)
        self._busy: set[Appender] = set()
        self._suspects: dict[Address, float] = {}  # locked, or older than the stream -> when to look, by `monotonic`
        self._expiring: dict[Address, float] = {}  # -> when, by the cluster's time
        self._cursor: bytes | None = None  # of the feed
        self._follow: Follow | None = None
        self._scan: Bookmark | None = None  # of a pass that is still needed for the changes before the feed's
        self._resumed = False
        self._load = _Load(context.monotonic)
        self._saved_at = context.monotonic()

    def run(self) -> Operation[None]:
        """Publish for as long as that is wanted."""
        loops = ((self._keep_following, RETRY_S), (self._keep_up, CHORES_S))
        yield from together(duties.repeat(work, pause_s, lambda: self.wanted) for work, pause_s in loops)

    def _keep_following(self) -> Operation[None]:
        while self.wanted:
            yield Pause((yield from self.follow()))

    def _keep_up(self) -> Operation[None]:
        if self._context.monotonic() - self._saved_at >= SAVE_S:
            yield from self.save()
        yield from self.do_chores()

    def follow(self) -> Operation[float]:
        """Take in the next page of the feed, start publishing it, and return how long to pause before the next."""
        if not self._resumed:
            yield from self._resume()
        yield from self._make_room()
        step, self._follow = self._follow or Follow(self._items.prefix.encode(), self._cursor), None
        try:
            changes, cursor = yield step
        except FeedGapError, BadCursorError:
            self._cursor = None
            return GATHER_S
        for address, value in changes:
            self._suspects.pop(address, None)
            self._note(address, value)
        is_first, self._cursor, self._follow = self._cursor is None, cursor, step
        if is_first:
            yield from self.start_scan()
        yield from self._wake()
        if not self._load.is_busy():
            return QUIET_S
        return BEHIND_S if sum(len(value or b"") for _, value in changes) >= BEHIND_SIZE else GATHER_S

    def _resume(self) -> Operation[None]:
        value, _ = yield Read(self._checkpoint)
        if value is not None and value.startswith(FORMAT):
            cursor, names = orjson.loads(value[len(FORMAT) :])
            self._cursor = bytes.fromhex(cursor)
            for address in (self._items.address(bytes.fromhex(name)) for name in names):
                self._appenders.add(address, appender.READ_SIZE // 16)
                self._suspects[address] = 0.0
        self._resumed = True
        yield from self._wake(all_shards=True)  # the last batches may not be trimmed

    def save(self) -> Operation[None]:
        """Store the cursor, with the items before it that still need work. The next publisher resumes from there."""
        names = sorted({address.name.hex() for address in self.unfinished()})
        if self._cursor is not None and self._scan is None and len(names) <= BACKLOG_MAX_COUNT // 2:
            self._saved_at = self._context.monotonic()
            yield Write(self._checkpoint, FORMAT + orjson.dumps([self._cursor.hex(), names]), None, passes.KEPT_S)

    def unfinished(self) -> list[Address]:
        """Return the items that the feed has delivered, and that still need work."""
        return [*self._suspects, *(address for one in self._appenders for address in (*one.pending, *one.taken))]

    def start_scan(self) -> Operation[None]:
        """Start a pass over the table, which finds what the feed will not deliver: it is new, or has had a gap."""
        self._scan = bookmark = Bookmark()

        def scan() -> Operation[None]:
            table = yield from catalog.load(self._context, self._table)
            enabled = None if table is None or table.is_enabling else table.stream
            is_enabled = enabled is not None and enabled.id == self._stream.id

            def note(rows: Rows) -> Operation[None]:
                for address, value, _ in rows:
                    self._note(address, value, is_enabled=is_enabled)
                yield from self._wake()
                yield from self._make_room()
                if not is_needed():
                    raise _Superseded

            with suppress(_Superseded):
                yield from passes.run(self._context, self._items, note, bookmark)
            if is_needed():
                self._scan = None

        def is_needed() -> bool:
            return self.wanted and self._scan is bookmark

        return later(duties.persist(scan, RETRY_S, is_needed))

    def _note(self, address: Address, value: bytes | None, *, is_enabled: bool = True) -> None:
        """Note what a state of an item calls for. Unless the stream *is_enabled*, all items may be older than it."""
        held = appender.decoded(self._items, address, value)
        state = held.old if isinstance(held, Lock) else held
        if appender.has_records(self._stream, state):
            self._appenders.add(address, len(value or b""))
            self._load.add(len(state.outbox))
        if isinstance(held, Lock):
            self.suspect(address, LOCKED_S)
        elif state.item is not None and state.epoch < self._stream.epoch and is_enabled:
            self.suspect(address, 0.0)
        expiry = outbox.expiry(state)
        soon = expiry is not None and expiry < self._context.time() + EXPIRING_S
        if expiry is not None and soon and len(self._expiring) < EXPIRING_MAX_COUNT:
            self._expiring[address] = expiry

    def suspect(self, address: Address, delay_s: float) -> None:
        """Have `do_chores` refresh an item later. If that changes it, the feed delivers it again."""
        self._suspects[address] = self._context.monotonic() + delay_s

    def do_chores(self) -> Operation[None]:
        """Resolve old locks, give items that are older than the stream their record, and delete expired ones."""
        for listed, clock in ((self._suspects, self._context.monotonic), (self._expiring, self._context.time)):
            now = clock()
            due = iter([(address, time) for address, time in listed.items() if time <= now])
            while self.wanted and (some := list(islice(due, CHORES_MAX_COUNT))):
                yield from together(self._refresh(listed, *one) for one in some)

    def _refresh(self, listed: dict[Address, float], address: Address, time: float) -> Operation[None]:
        table = yield from catalog.find(self._context, self._table)
        if table is not None and table.epoch < self._stream.epoch:
            table = yield from catalog.load(self._context, self._table)
        if table is not None and table.space == self._items:
            with suppress(ResourceNotFound, InternalServerError, *MALFORMED):  # the sweep reports malformed items
                yield from storage.refresh(self._context, table, address)
        if listed.get(address) == time:
            del listed[address]

    def _make_room(self) -> Operation[None]:
        while self.wanted and sum(len(one.pending) for one in self._appenders) > BACKLOG_MAX_COUNT:
            yield Pause(BEHIND_S)

    def _wake(self, *, all_shards: bool = False) -> Operation[None]:
        for one in self._appenders:
            if (one.pending or all_shards) and one not in self._busy:
                self._busy.add(one)
                yield from later(duties.persist(partial(self._publish, one), RETRY_S, lambda: self.wanted))

    def _publish(self, one: Appender) -> Operation[None]:
        yield from one.publish()
        self._busy.remove(one)


class _Superseded(Exception):
    """Ends a pass that is not needed any more."""
