"""Single items. A change reads the item, computes the new state, and writes it if the version is unchanged."""

from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.envelope import State
from dynafast.dynamodb.data.values import Item
from dynafast.dynamodb.errors import ApiError, ResourceNotFound, Throttling
from dynafast.dynamodb.items import indexes, locks, receipts, times
from dynafast.dynamodb.items.receipts import Response
from dynafast.dynamodb.items.retries import Retries
from dynafast.dynamodb.steps import Address, Context, InTurn, Operation, Read, clean_up, preparing
from dynafast.dynamodb.streams import outbox
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Sized, Table
from dynafast.errors import AccessDeniedError, DynafastError, WriteUncertainError
from dynafast.protocol.prefix_limits import Metering

Decide = Callable[[Sized | None], tuple[Sized | None, Response]]


class Change(NamedTuple):
    """The next state of an item, the index entries to write before it, and those to delete after it."""

    state: State
    added: list[Address]
    obsolete: list[Address]


def get(context: Context, table: Table, key: Item) -> Operation[Sized | None]:
    """Return the item with these key attributes. The read is linearizable."""
    address = table.address(key)
    value, version = yield Read(address, is_counted=True)
    if value is not None and value[:3] in envelope.STATES:
        item = envelope.item_in(value)
    else:
        item = (yield from locks.visible(address, value, version)).item
    yield from catalog.confirm_read(context, table)
    return item


def change(context: Context, table: Table, key: Item, decide: Decide) -> Operation[Response]:
    """Replace an item by what *decide* makes of it, atomically, and return the response that *decide* gave.

    *decide* gets the item or None, and returns the new item, or None to delete it, with the response. It may raise an
    error to refuse. It may be called several times, or not at all for a request that is recognised as a resend.
    """
    address = table.address(key)
    catalog.check_not_newer(context, table)
    try:
        done: tuple[Response, int] = yield InTurn(address, _change(context, table, address, decide))
    except ApiError:
        yield from catalog.confirm_read(context, table)
        raise
    response, epoch = done
    is_current = epoch >= table.epoch and catalog.leased(context, table.name, context.monotonic()) is table
    if not (is_current or (yield from confirm(context, table, address, epoch))):
        raise ResourceNotFound
    return response


def _change(context: Context, table: Table, address: Address, decide: Decide) -> Operation[tuple[Response, int]]:
    """Return the response, and the epoch under which the item was written."""
    retries = Retries(context)
    while True:
        old, version = yield from locks.unlocked(context, address, retries)
        if needs_reload(context, table, old):
            table = yield from reloaded(context, table)
        if (receipt := receipts.find(context, old.receipts)) is not None:
            if receipts.is_refusal(receipt):
                decide(old.item)  # if it still refuses, its error needs no receipt to be complete
            return receipts.replay(receipt, old.item), old.epoch
        try:
            item, response = decide(old.item)
        except ApiError as error:
            if (yield from refuse(context, address, old, version, error)):
                raise
        else:
            if is_needless(context, old.item, item):
                return response, table.epoch
            planned = plan(context, table, address, old, item)
            planned.state.receipts = receipts.added(context, planned.state.receipts, response, item)
            metering = Metering.EXEMPT if item is None else Metering.CHECKED
            if (yield from _apply(context, address, planned, version, metering)):
                return response, table.epoch
        yield from retries.pause(_contended())


def is_needless(context: Context, old: Sized | None, new: Sized | None) -> bool:
    """Whether a write has nothing to store: neither a change nor a receipt."""
    return old is None and new is None and context.request_id is None


def refuse(context: Context, address: Address, old: State, version: int, error: ApiError) -> Operation[bool]:
    """Store the receipt of a request that the state *old* refuses. Return False if the item has changed since."""
    if context.request_id is None:
        return True
    now = context.time()
    kept = stored = replace(old, receipts=receipts.with_refusal(context.request_id, old.receipts, error, now))
    if old.expires is not None and now > envelope.kept_until(old.expires, old.receipts):
        stored = lapsed(kept, now)  # or refusals would keep an expired item alive
    try:
        written = yield replace(envelope.store(address, stored, version, now), metering=Metering.CHECKED)
    except AccessDeniedError:  # then no copy of the request can write
        return True
    if written is not None:
        yield from correct_expiry(context, address, kept, written, now)
    return written is not None


def lapsed(state: State, now: float) -> State:
    """Return what is left of a state once its item has expired.

    An item with a stream stays as it is, because its expiry must first become a record of that stream.
    """
    return state if state.pinned or state.outbox else State(receipts=receipts.inherited(state.receipts, now))


def correct_expiry(context: Context, address: Address, state: State, version: int, used: float) -> Operation[None]:
    """Store an item again if the time that was *used* for its expiry has turned out to be in the future.

    A client learns that only from a write: after the cluster's time was reset, or if it first met a node that is ahead.
    """
    if state.expires is not None and context.time() < used - times.FUTURE_S:
        yield envelope.store(address, state, version, context.time())


def _contended() -> Throttling:
    return Throttling("Too many requests are writing the same item. Nothing was written.")


def needs_reload(context: Context, table: Table, old: State) -> bool:
    """Whether a writer needs the current definition to replace a state that it has just read.

    It would drop the marks and records of a later epoch. And after a stall, a stream may have been enabled
    whose readers have seen the item.
    """
    if old.epoch > table.epoch:
        return True
    return old.item is not None and (not catalog.is_recent(context, table) or outbox.is_undecided(table, old))


def reloaded(context: Context, table: Table) -> Operation[Table]:
    """Return the current definition. Raises `ResourceNotFound`."""
    current = yield from catalog.load(context, table.name)
    if current is None or current.space != table.space:
        raise ResourceNotFound
    return current


def plan(
    context: Context, table: Table, address: Address, old: State, item: Sized | None, *, expired: bool = False
) -> Change:
    """Return what it takes to replace the state *old* by *item*. Raises `Throttling` if its outbox is full."""
    now = context.time()
    new = State(item, receipts=receipts.inherited(old.receipts, now))
    if item is not None:
        new.epoch = table.epoch
        if table.ttl_attribute is not None:  # otherwise the item need not be parsed
            new.expires = table.expiry(item.attributes, now)
    if table.open_streams:
        outbox.fill(context, table, old, new, expired=expired)
    return Change(new, *indexes.mark(context, table, address.name, old, new)) if table.indexes else Change(new, [], [])


def _apply(context: Context, address: Address, planned: Change, version: int, metering: Metering) -> Operation[bool]:
    now = context.time()
    write = envelope.store(address, planned.state, version, now)
    write.metering = metering
    writing = indexes.write_indexed(write, planned.added)
    written = yield from writing if version else preparing(context, planned.added, writing)  # beside the placeholder
    if written is None:
        return False
    if planned.state.expires is not None:
        yield from correct_expiry(context, address, planned.state, written, now)
    if planned.obsolete:
        yield from clean_up(context, indexes.discard(planned.obsolete))
    return True


def confirm(context: Context, table: Table, address: Address, epoch: int) -> Operation[bool]:
    """Make sure that an item which was just written under *epoch* is not missed by a rewrite of its table.

    If the definition's lease still lasts, any rewrite begins later and finds the item. Return False if the table has
    been deleted.
    """
    try:
        current = yield from catalog.successor(context, table)
        if current is not None and current.epoch > epoch:
            yield from refresh(context, current, address)
    except (DynafastError, ApiError) as error:
        raise WriteUncertainError(f"the item was written, but its table may have changed: {error}") from error
    return current is not None


def refresh(context: Context, table: Table, address: Address) -> Operation[None]:
    """Remove a stale lock from an item, bring it to the table's epoch, and delete it if a gateway must expire it."""
    retries = Retries(context)
    while True:
        old, version = yield from locks.unlocked(context, address, retries)
        if not is_stale(context, table, old):
            return
        if needs_reload(context, table, old):
            table = yield from reloaded(context, table)
        expired = old.epoch == table.epoch and outbox.has_expired(old, context.time())
        planned = plan(context, table, address, old, None if expired else old.item, expired=expired)
        if (yield from _apply(context, address, planned, version, Metering.EXEMPT)):
            return
        yield from retries.pause(_contended())


def is_stale(context: Context, table: Table, state: State) -> bool:
    """Whether `refresh` would change a state."""
    if state.item is not None and state.epoch < table.epoch:
        return True
    return outbox.has_leftovers(table, state) or outbox.has_expired(state, context.time())
