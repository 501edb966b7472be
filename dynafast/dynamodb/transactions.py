"""Transactions, which are serializable with each other and with operations on single items.

A write transaction reads its items and checks its conditions, creates a pending register, locks each item by
compare-and-set, commits by changing the register, and unlocks. It never waits while it holds a lock: if an item has
changed, it rolls back and starts over. `dynafast.dynamodb.locks` has the side of those who meet its locks.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import NamedTuple

from dynafast.dynamodb import envelope, indexes, keys, locks, storage
from dynafast.dynamodb.backoff import Backoff
from dynafast.dynamodb.envelope import Lock, State
from dynafast.dynamodb.errors import (
    ApiError,
    IdempotentParameterMismatch,
    TransactionCanceled,
    TransactionConflict,
    TransactionInProgress,
)
from dynafast.dynamodb.locks import Register
from dynafast.dynamodb.schema import Sized, Table
from dynafast.dynamodb.steps import Address, Context, InTurn, Operation, Read, Write, perform, together, try_all
from dynafast.dynamodb.values import Item
from dynafast.errors import AccessDeniedError, DynafastError

ID_SIZE = 16

Outcome = list[tuple[Sized | None, Sized | None]]


class Action(NamedTuple):
    """One item of a transaction. *decide* gets the item or None, and returns the new one or raises an `ApiError`."""

    table: Table
    key: Item
    decide: Callable[[Sized | None], Sized | None]


@dataclass(slots=True)
class _Part:
    """An action in one attempt. *version* is the one that was read, and *locked* that of the lock."""

    address: Address
    epoch: int
    old: State
    version: int
    change: storage.Change
    locked: int = 0


def write(
    context: Context, actions: Sequence[Action], *, token: str | None, fingerprint: bytes
) -> Operation[Outcome | None]:
    """Apply all actions or none. Return each item before and after, or None if *token* has been committed before.

    Args:
        context: the request's context.
        actions: each for another item.
        token: the ``ClientRequestToken``.
        fingerprint: equal for requests that may share a token.

    Raises:
        TransactionCanceled: an action raised an error, or other transactions kept holding an item.
    """
    token = token or context.request_id
    name = context.random.randbytes(ID_SIZE) if token is None else keys.digest(token.encode())
    register = min((action.table for action in actions), key=lambda table: table.name).registers.address(name)
    addresses = [action.table.address(action.key) for action in actions]
    parts: list[_Part] | None = yield InTurn(
        min(addresses), _write(context, actions, addresses, register, keys.digest(fingerprint).hex())
    )
    epochs = [0] * len(actions) if parts is None else [part.epoch for part in parts]
    for action, address, epoch in zip(actions, addresses, epochs, strict=True):
        yield from storage.confirm(context, action.table, address, epoch)
    return None if parts is None else [(part.old.item, part.change.state.item) for part in parts]


def _write(
    context: Context, actions: Sequence[Action], addresses: list[Address], at: Address, fingerprint: str
) -> Operation[list[_Part] | None]:
    backoff = Backoff(context)
    while True:
        prepared = yield from together(
            _prepare(context, action, address, backoff) for action, address in zip(actions, addresses, strict=True)
        )
        parts = [part for part in prepared if isinstance(part, _Part)]
        register = Register(new_attempt(context), fingerprint, context.time())
        version = (yield register.store(at, 0)) if len(parts) == len(actions) else None
        if version is not None:
            if (yield from _attempt(context, parts, at, register, version)):
                return parts
        elif (yield from _committed_before(context, at, fingerprint, backoff)):  # which may be why a condition fails
            return None
        elif len(parts) < len(actions):
            raise TransactionCanceled([None if isinstance(part, _Part) else part for part in prepared])
        lost = [not part.locked for part in parts]
        yield from backoff.pause(_conflict(lost if any(lost) else [True] * len(parts)))


def new_attempt(context: Context) -> str:
    """Return an id that no other attempt has."""
    return context.random.randbytes(ID_SIZE).hex()


def _conflict(items: list[bool]) -> TransactionCanceled:
    return TransactionCanceled([TransactionConflict() if lost else None for lost in items])


def _prepare(context: Context, action: Action, address: Address, backoff: Backoff) -> Operation[_Part | ApiError]:
    """Read an item and plan its change, or return the reason for canceling."""
    try:
        old, version = yield from locks.unlocked(context, address, backoff)
    except TransactionConflict as error:
        return error
    table = action.table
    if old.epoch > table.epoch:
        table = yield from storage.reloaded(context, table)
    try:
        item = action.decide(old.item)
    except ApiError as error:
        return error
    return _Part(address, table.epoch, old, version, storage.plan(context, table, address, old, item))


def _committed_before(context: Context, at: Address, fingerprint: str, backoff: Backoff) -> Operation[bool]:
    """Return whether an earlier request with the same token has committed. Wait for a pending one, or abort it."""
    while True:
        value, version = yield Read(at)
        if value is None:
            return False
        register = Register.decode(value)
        if register.committed:
            if register.fingerprint != fingerprint:
                raise IdempotentParameterMismatch
            with suppress(DynafastError):
                yield from locks.finish(context, at, register, version)
            return True
        if locks.is_overdue(context, register, backoff):
            yield Write(at, None, version)
        yield from backoff.pause(TransactionInProgress())


def _attempt(context: Context, parts: list[_Part], at: Address, register: Register, version: int) -> Operation[bool]:
    """Lock, commit and unlock, or roll back and return False. If the commit is uncertain, the locks stay."""
    try:
        yield from together(_lock(part, at, register.attempt) for part in parts)
    except DynafastError:
        yield from _roll_back(context, parts, at, version)
        raise
    committed = replace(register, committed=True, locked=tuple(part.address for part in parts))
    decided = (yield from commit(at, committed, version)) if all(part.locked for part in parts) else None
    if decided is None:
        yield from _roll_back(context, parts, at, version)
        return False
    with suppress(DynafastError):  # whoever meets the locks removes them, and the janitor finishes the rest
        now = context.time()
        yield from together(
            perform(envelope.store(part.address, part.change.state, part.locked, now)) for part in parts
        )
        obsolete = (Write(entry, None, None) for part in parts for entry in part.change.obsolete)
        yield from try_all([locks.finished(at, committed, decided), *obsolete])
    return True


def commit(at: Address, register: Register, version: int) -> Operation[int | None]:
    """Decide the transaction, unless somebody has aborted it. Return the register's new version, or None."""
    return perform(register.store(at, version))


def _lock(part: _Part, register: Address, attempt: str) -> Operation[None]:
    value = envelope.encode(Lock(register, attempt, part.old, part.change.state))
    part.locked = (yield from indexes.write_indexed(Write(part.address, value, part.version), part.change.added)) or 0


def _roll_back(context: Context, parts: list[_Part], at: Address, version: int) -> Operation[None]:
    held, now = [part for part in parts if part.locked], context.time()
    steps = [envelope.store(part.address, part.old, part.locked, now) for part in held]
    steps += [Write(entry, None, None) for part in held for entry in part.change.added]
    return try_all([Write(at, None, version), *steps])


def read(context: Context, items: Sequence[tuple[Table, Item]]) -> Operation[list[Sized | None]]:
    """Return items as they all were at one moment, by reading them until two rounds agree.

    Raises:
        TransactionCanceled: the items kept changing.
    """
    addresses = [table.address(key) for table, key in items]
    backoff = Backoff(context)
    while True:
        seen = dict(zip(addresses, (yield from together(map(_observe, addresses))), strict=True))
        changed = (yield from changed_since(seen)) if len(seen) > 1 else set()
        if not changed:
            return [seen[address][0].item for address in addresses]
        yield from backoff.pause(_conflict([address in changed for address in addresses]))


def _observe(address: Address) -> Operation[tuple[State, int]]:
    value, version = yield Read(address)
    return (yield from locks.visible(address, value, version)), version


def changed_since(seen: dict[Address, tuple[State, int]]) -> Operation[set[Address]]:
    """Return items that have changed since they were *seen*; if none, all were as seen at one moment.

    An absent item may have come and gone unnoticed. One such item can be read at that very moment, between the two
    reads of the others. Any further ones get placeholders.
    """
    absent = [address for address, (_, version) in seen.items() if not version]
    expected = dict(seen)
    with suppress(AccessDeniedError):  # a token that may only read does without
        for address, version in zip(absent[1:], (yield from together(map(pin, absent[1:]))), strict=True):
            if version is None:
                return {address}
            expected[address] = (State(), version)
    for group in second_round(list(seen), absent[:1]):
        again = yield from together(map(_observe, group))
        if changed := {address for address, now in zip(group, again, strict=True) if now != expected[address]}:
            return changed
    return set()


def pin(address: Address) -> Operation[int | None]:
    """Give an absent item a version and return it; None: the item is not absent any more."""
    return perform(envelope.placeholder(address))


def second_round(items: list[Address], unpinned: list[Address]) -> list[list[Address]]:
    """Return the groups in which items are read again, one after the other."""
    return [unpinned, [address for address in items if address not in unpinned]]
