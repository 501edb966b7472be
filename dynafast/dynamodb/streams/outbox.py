"""What a write adds to an item for the stream of its table, and the rules that keep the item's records complete."""

import orjson

from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.envelope import State
from dynafast.dynamodb.data.values import item_size
from dynafast.dynamodb.errors import Throttling
from dynafast.dynamodb.steps import Context
from dynafast.dynamodb.streams import records
from dynafast.dynamodb.streams.records import Event, StreamRecord
from dynafast.dynamodb.tables.schema import Sized, Stream, Table

RECORDS_MAX_COUNT = 1000  # an outbox with so many records, or bytes, takes no more
SIZE_MAX = 1024 * 1024


def fill(context: Context, table: Table, old: State, new: State, *, expired: bool = False) -> None:
    """Give *new* the unpublished records of *old*, and that of the change. *expired*: it is a removal by TTL.

    Raises:
        Throttling: the outbox is full.
    """
    new.outbox = carried(table, old)
    new.pinned = is_pinned(table, new)
    if table.stream is not None:
        _add_records(context, table, table.stream, old, new, expired=expired)
    if new.pinned or new.outbox:
        new.epoch = table.epoch  # of an absent item too: a writer with an older definition would drop the records


def _add_records(context: Context, table: Table, stream: Stream, old: State, new: State, *, expired: bool) -> None:
    if is_latecomer(table, old):
        new.outbox += (_record(context, table, stream, Event.INSERT, None, old.item),)
    if is_change(old.item, new.item):
        if new.outbox and is_full(new.outbox) and not expired:
            raise Throttling(
                "The item has too many stream records that are not published yet, so it was not changed. If this"
                " lasts, check that every node runs with --feed, and with TLS that a gateway has --token."
            )
        removal = Event.EXPIRE if expired else Event.REMOVE
        event = Event.INSERT if old.item is None else removal if new.item is None else Event.MODIFY
        new.outbox += (_record(context, table, stream, event, old.item, new.item),)


def carried(table: Table, state: State) -> tuple[StreamRecord, ...]:
    """Return the records in an outbox that can still be published."""
    return state.outbox and tuple(record for record in state.outbox if record.stream in table.open_streams)


def is_pinned(table: Table, state: State) -> bool:
    """Whether nodes must keep a state until a gateway replaces it.

    An item must not expire without a record. An absent one stays while a stream is switched on or off, so that a
    stalled writer with the earlier definition cannot create the item again.
    """
    return table.is_switching if state.item is None else table.stream is not None


def is_change(old: Sized | None, new: Sized | None) -> bool:
    """Whether a write makes a record."""
    return old != new


def is_full(outbox: tuple[StreamRecord, ...]) -> bool:
    """Whether further changes must wait for the publisher."""
    return len(outbox) >= RECORDS_MAX_COUNT or sum(len(record.body) for record in outbox) >= SIZE_MAX


def predates(table: Table, state: State) -> bool:
    """Whether an item was last written by a gateway that did not know the table's stream."""
    return table.stream is not None and state.item is not None and state.epoch < table.stream.epoch


def is_latecomer(table: Table, state: State) -> bool:
    """Whether a stalled writer has created an item, without a record, behind the rewrite that enabled the stream."""
    return predates(table, state) and not table.is_enabling


def is_undecided(table: Table, state: State) -> bool:
    """Whether only a definition that is read after the item can tell if it `is_latecomer`."""
    return table.is_enabling and predates(table, state)


def has_leftovers(table: Table, state: State) -> bool:
    """Whether a state has records of a closed stream, or is pinned without need."""
    if state.epoch > table.epoch:
        return False
    return len(carried(table, state)) < len(state.outbox) or (state.pinned and not is_pinned(table, state))


def expiry(state: State) -> float | None:
    """Return when a gateway must delete an item because no node will; None: never."""
    if not state.pinned or state.expires is None:
        return None
    return envelope.kept_until(state.expires, state.receipts)


def has_expired(state: State, now: float) -> bool:
    """Whether the `expiry` of an item has passed."""
    return (time := expiry(state)) is not None and time <= now


def _record(
    context: Context, table: Table, stream: Stream, event: Event, old: Sized | None, new: Sized | None
) -> StreamRecord:
    item = new or old
    assert item is not None
    keys = {name: item.attributes[name] for name in table.key.names}
    body: dict[str, object] = {"Keys": keys}
    size = item_size(keys)
    for name, image, word in (("NewImage", new, "NEW"), ("OldImage", old, "OLD")):
        if image is not None and word in stream.view:
            body[name] = image.shown
            size += image.size
    id = context.random.randbytes(records.ID_SIZE)
    return StreamRecord(stream.id, id, context.time(), event, size, records.compressed(orjson.dumps(body)))
