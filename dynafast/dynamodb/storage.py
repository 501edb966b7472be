"""Single items. A change reads the item, computes the new state, and writes it if the version is unchanged."""

from collections.abc import Callable
from typing import NamedTuple

from dynafast.dynamodb import catalog, envelope, indexes, locks, receipts
from dynafast.dynamodb.backoff import Backoff
from dynafast.dynamodb.envelope import State
from dynafast.dynamodb.errors import ApiError, ResourceNotFound, Throttling
from dynafast.dynamodb.receipts import Response
from dynafast.dynamodb.schema import Sized, Table
from dynafast.dynamodb.steps import Address, Context, InTurn, Operation, Read
from dynafast.dynamodb.values import Item
from dynafast.errors import DynafastError, WriteUncertainError

Decide = Callable[[Sized | None], tuple[Sized | None, Response]]


class Change(NamedTuple):
    """The next state of an item, the index entries to write before it, and those to delete after it."""

    state: State
    added: list[Address]
    obsolete: list[Address]


def get(context: Context, table: Table, key: Item) -> Operation[Sized | None]:  # noqa: ARG001 - as all operations
    """Return the item with these key attributes. The read is linearizable."""
    address = table.address(key)
    value, version = yield Read(address)
    if value is not None and value.startswith(envelope.STATE):
        return envelope.item_in(value)
    return (yield from locks.visible(address, value, version)).item


def change(context: Context, table: Table, key: Item, decide: Decide) -> Operation[Response]:
    """Replace an item by what *decide* makes of it, atomically, and return the response that *decide* gave.

    *decide* gets the item or None, and returns the new item, or None to delete it, with the response. It may raise an
    error to refuse. It may be called several times, or not at all for a request that is recognised as a resend.
    """
    address = table.address(key)
    request = None if context.request_id is None else receipts.name_of(context.request_id)
    done: tuple[Response, int] = yield InTurn(address, _change(context, table, address, decide, request))
    response, epoch = done
    yield from confirm(context, table, address, epoch)
    return response


def _change(
    context: Context, table: Table, address: Address, decide: Decide, request: str | None
) -> Operation[tuple[Response, int]]:
    """Return the response, and the epoch under which the item was written."""
    backoff = Backoff(context)
    while True:
        old, version = yield from locks.unlocked(context, address, backoff)
        if request is not None and (response := receipts.response_to(old, request)) is not None:
            return response, old.epoch
        if old.epoch > table.epoch:
            table = yield from reloaded(context, table)
        item, response = decide(old.item)
        if item is None and old.item is None:
            return response, table.epoch
        planned = plan(context, table, address, old, item)
        if request is not None:
            receipts.add(planned.state, request, response, context.time())
        if (yield from _apply(context, address, planned, version)):
            return response, table.epoch
        yield from backoff.pause(_contended())


def _contended() -> Throttling:
    return Throttling("Too many requests are writing the same item. Nothing was written.")


def reloaded(context: Context, table: Table) -> Operation[Table]:
    """Return the current definition. A writer needs it for an item of a later epoch, or it would drop new marks."""
    current = yield from catalog.load(context, table.name)
    if current is None or current.id != table.id:
        raise ResourceNotFound
    return current


def plan(context: Context, table: Table, address: Address, old: State, item: Sized | None) -> Change:
    """Return what it takes to replace the state *old* by *item*."""
    now = context.time()
    new = State()
    if item is not None:
        new = State(item, table.epoch, table.expiry(item.attributes, now), {}, receipts.inherited(old, now))
    return Change(new, *indexes.mark(context, table, address.name, old, new))


def _apply(context: Context, address: Address, planned: Change, version: int) -> Operation[bool]:
    write = envelope.store(address, planned.state, version, context.time())
    if (yield from indexes.write_indexed(write, planned.added)) is None:
        return False
    if planned.obsolete:
        yield from indexes.discard(planned.obsolete)
    return True


def confirm(context: Context, table: Table, address: Address, epoch: int) -> Operation[None]:
    """Make sure that an item which was just written under *epoch* is not missed by a rewrite of its table.

    If the definition's lease still lasts, any rewrite begins later and finds the item.
    """
    try:
        current = yield from catalog.find(context, table.name)
        if current is not None and current.id == table.id and current.epoch > epoch:
            yield from refresh(context, current, address)
    except (DynafastError, ApiError) as error:
        raise WriteUncertainError(f"the item was written, but perhaps not to a new index: {error}") from error


def refresh(context: Context, table: Table, address: Address) -> Operation[None]:
    """Remove a stale lock from an item, and give it the index entries and the expiry of the table's epoch."""
    backoff = Backoff(context)
    while True:
        old, version = yield from locks.unlocked(context, address, backoff)
        if old.item is None or old.epoch >= table.epoch:
            return
        if (yield from _apply(context, address, plan(context, table, address, old, old.item), version)):
            return
        yield from backoff.pause(_contended())
