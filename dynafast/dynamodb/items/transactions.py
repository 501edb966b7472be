"""Transactions, which are serializable with each other and with operations on single items.

A write transaction reads its items and checks its conditions, creates a pending register, locks each item by
compare-and-set, writes index entries, commits by changing the register, and unlocks. It never waits for a lock while it
holds one: it rolls back and starts over. `dynafast.dynamodb.items.locks` has the side of those who meet its locks.

The register tells a resend that its transaction has committed, but it is deleted with its table. So a transaction on
several tables also leaves a receipt in each item.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from dynafast.dynamodb.data import envelope, keys
from dynafast.dynamodb.data.envelope import Lock, State
from dynafast.dynamodb.data.values import Item
from dynafast.dynamodb.errors import (
    ApiError,
    IdempotentParameterMismatch,
    ResourceNotFound,
    TransactionCanceled,
    TransactionConflict,
    TransactionInProgress,
    ValidationError,
)
from dynafast.dynamodb.items import indexes, locks, receipts, storage, times
from dynafast.dynamodb.items.locks import Register
from dynafast.dynamodb.items.retries import Retries
from dynafast.dynamodb.steps import (
    Address,
    Context,
    InTurn,
    Operation,
    Read,
    Write,
    clean_up,
    perform,
    preparing,
    together,
    try_all,
)
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Sized, Table
from dynafast.errors import AccessDeniedError, DynafastError, ThrottledError
from dynafast.protocol.prefix_limits import Metering

ID_SIZE = 16
SIZE_MAX = 4 * 1024 * 1024  # of the items that are read together
READS_MAX_COUNT = 3  # tries to read items together without locks

Outcome = list[tuple[Sized | None, Sized | None]]


class Action(NamedTuple):
    """One item of a transaction. *decide* gets the item or None, and returns the new one or raises an `ApiError`."""

    table: Table
    key: Item
    decide: Callable[[Sized | None], Sized | None]


@dataclass(slots=True)
class _Part:
    """An action in one attempt.

    Attributes:
        leaves_receipt: the transaction has several tables, so its commit leaves a receipt in the item.
        old: the state that was read.
        version: that of *old*.
        change: what the action makes of *old*.
        reason: why it cancels the transaction instead.
        receipt: that of another copy of this request.
        locked: the version of the lock.
        throttled: why a rate has refused the lock.
    """

    action: Action
    address: Address
    leaves_receipt: bool
    old: State = field(default_factory=State)
    version: int = 0
    change: storage.Change = field(default_factory=lambda: storage.Change(State(), [], []))
    reason: ApiError | None = None
    receipt: receipts.Receipt | None = None
    locked: int = 0
    throttled: ThrottledError | None = None

    @property
    def is_write(self) -> bool:
        """Whether the action stores an item, and neither deletes it nor only checks it."""
        item = self.change.state.item
        return item is not None and item is not self.old.item

    def plan(self, context: Context, old: State, version: int) -> Operation[bool]:
        """Decide on a state of the item, and return whether the action may lock it."""
        self.old, self.version = old, version
        if storage.needs_reload(context, self.action.table, old):
            self.action = self.action._replace(table=(yield from storage.reloaded(context, self.action.table)))
        self.receipt = receipts.find(context, old.receipts)
        try:
            item = self.action.decide(old.item)
        except ApiError as error:
            self.reason = error
        else:
            self.change = storage.plan(context, self.action.table, self.address, old, item)
            if self.leaves_receipt:
                self.change.state.receipts = receipts.added(context, self.change.state.receipts, {})
        return self.reason is None and self.receipt is None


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
    tables = list({action.table.name: action.table for action in actions}.values())
    for table in tables:
        catalog.check_not_newer(context, table)
    writing = _write(context, actions, addresses, register, keys.digest(fingerprint).hex())
    for address in sorted(addresses, reverse=True):  # all take their turns in one order, so none waits in a circle
        writing = perform(InTurn(address, writing))
    try:
        parts = yield from writing
    except TransactionCanceled:
        yield from together(catalog.confirm_read(context, table) for table in tables)
        raise
    epochs = [0] * len(actions) if parts is None else [part.action.table.epoch for part in parts]
    checks = [
        storage.confirm(context, action.table, address, epoch)
        for action, address, epoch in zip(actions, addresses, epochs, strict=True)
    ]
    lasts = False
    for check in [_any(checks)] if context.trip_s else checks:  # on a slow network each may have to wait for a lease
        lasts |= yield from check
    if not lasts:
        raise ResourceNotFound
    return None if parts is None else [(part.old.item, part.change.state.item) for part in parts]


def _any(checks: list[Operation[bool]]) -> Operation[bool]:
    return any((yield from together(checks)))


def _write(
    context: Context, actions: Sequence[Action], addresses: list[Address], at: Address, fingerprint: str
) -> Operation[list[_Part] | None]:
    retries = Retries(context)
    has_several_tables = len({action.table.name for action in actions}) > 1
    while True:
        parts = [_Part(action, address, has_several_tables) for action, address in zip(actions, addresses, strict=True)]
        reading = together(_prepare(context, part, retries) for part in parts)
        if all((yield from preparing(context, [at], reading))):
            times.check_age(context)
            register = Register(new_attempt(context), fingerprint, context.time())
            if (version := (yield register.store(at, 0))) is None:
                if (yield from _committed_before(context, at, fingerprint, retries)):
                    return None
            elif (yield from _attempt(context, parts, at, register, version)):
                return parts
        elif (canceled := (yield from _cancel(context, parts))) is not None:
            if (yield from _committed_before(context, at, fingerprint, retries)):  # which may be why a condition fails
                return None
            if has_several_tables and _shows_commit([part.receipt for part in parts]):
                return None
            raise canceled
        lost = [not part.locked for part in parts]
        yield from retries.pause(receipts.undecided(context, _conflict(lost if any(lost) else [True] * len(parts))))


def new_attempt(context: Context) -> str:
    """Return an id that no other attempt has."""
    return context.random.randbytes(ID_SIZE).hex()


def _conflict(items: list[bool]) -> TransactionCanceled:
    return TransactionCanceled([TransactionConflict() if lost else None for lost in items])


def _prepare(context: Context, part: _Part, retries: Retries) -> Operation[bool]:
    """Read an item and plan its change. Return False if that cancels the transaction."""
    try:
        old, version = yield from locks.unlocked(context, part.address, retries)
    except TransactionConflict as error:
        part.reason = error
        return False
    return (yield from part.plan(context, old, version))


def _cancel(context: Context, parts: list[_Part]) -> Operation[ApiError | None]:
    """Make sure that no copy of the request commits from now on, and return its error; None: an item has changed.

    A receipt on any one item does that, since a copy must lock them all. The token stays free for other requests.
    """
    reasons = [part.reason for part in parts]
    for part in parts:
        if part.receipt is not None:
            return TransactionCanceled(reasons) if any(reasons) else receipts.error_in(part.receipt)
    part, error = context.random.choice(parts), TransactionCanceled(reasons)
    return error if (yield from storage.refuse(context, part.address, part.old, part.version, error)) else None


def _committed_before(context: Context, at: Address, fingerprint: str, retries: Retries) -> Operation[bool]:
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
        if locks.is_overdue(context, register, retries):
            yield Write(at, None, version)
        yield from retries.pause(TransactionInProgress())


def _shows_commit(found: list[receipts.Receipt | None]) -> bool:
    """Whether a request's receipts in its items show that it has committed. Raises an error if they cannot tell."""
    listed = [receipt for receipt in found if receipt is not None]
    if any(map(receipts.is_applied, listed)):
        return True
    if listed and not any(map(receipts.is_refusal, listed)):
        raise receipts.error_in(listed[0])
    return False


def has_committed(context: Context, remaining: list[Address]) -> Operation[bool]:
    """Return whether a copy of a request that lacks one of its tables has committed. If not, none will from now on.

    *remaining* are its items in the other tables. A copy that can still commit holds their locks, so this waits for it.
    """
    retries = Retries(context)
    while True:
        states = yield from together(locks.unlocked(context, address, retries) for address in remaining)
        found = [receipts.find(context, state.receipts) for state, _ in states]
        if any(found):
            return _shows_commit(found)
        old, version = states[0]
        if (yield from storage.refuse(context, remaining[0], old, version, ResourceNotFound())):
            return False
        yield from retries.pause(receipts.undecided(context, TransactionConflict()))


def _attempt(context: Context, parts: list[_Part], at: Address, register: Register, version: int) -> Operation[bool]:
    """Lock, commit and unlock, or roll back and return False. If the commit is uncertain, the locks stay."""
    try:
        locking = _lock_all(context, parts, at, register.attempt)
        ready = yield from preparing(context, [entry for part in parts for entry in part.change.added], locking)
        if ready:
            yield from together(
                indexes.add(part.change.added, part.address, part.locked) for part in parts if part.change.added
            )
            yield from check_tables(context, [part.action.table for part in parts])
    except DynafastError, ApiError:
        yield from _roll_back(context, parts, at, version)
        raise
    committed = replace(register, committed=True, locked=tuple(part.address for part in parts))
    decided = (yield from commit(at, committed, version)) if ready else None
    if decided is None:
        yield from _roll_back(context, parts, at, version)
        return False
    yield from clean_up(context, _unlock(context, parts, locks.finished(at, committed, decided)), committed.locked)
    return True


def _unlock(context: Context, parts: list[_Part], finished: Write) -> Operation[None]:
    """End a committed attempt. If this fails, whoever meets the locks removes them, and the janitor does the rest."""
    now = context.time()
    yield from together(perform(envelope.store(part.address, part.change.state, part.locked, now)) for part in parts)
    obsolete = (Write(entry, None, None) for part in parts for entry in part.change.obsolete)
    yield from clean_up(context, try_all([finished, *obsolete]))  # the next writer of an item does not wait for this


def commit(at: Address, register: Register, version: int) -> Operation[int | None]:
    """Decide the transaction, unless somebody has aborted it. Return the register's new version, or None."""
    return perform(register.store(at, version))


def check_tables(context: Context, tables: list[Table]) -> Operation[None]:
    """Raise `ResourceNotFound` if one of several tables is gone: its purged items must not decide about the others."""
    distinct = {table.name: table for table in tables}.values()
    while len(distinct) > 1:
        began = context.monotonic()
        if None in (yield from together(catalog.successor(context, table) for table in distinct)):
            raise ResourceNotFound
        if context.monotonic() - began < catalog.READS_S:  # or the gateway has stalled, and what it read is stale
            return
        times.check_age(context)


def _lock_all(context: Context, parts: list[_Part], register: Address, attempt: str) -> Operation[bool]:
    """Lock all items, and return whether that has succeeded. Raises `LimitError`.

    If a table's rate lets one of its items pass, the others follow. Otherwise large transactions would never commit.
    """

    def lock(part: _Part, metering: Metering) -> Operation[None]:
        try:
            yield from _lock(context, part, register, attempt, metering if part.is_write else Metering.EXEMPT)
        except ThrottledError as error:
            part.throttled = error

    yield from together(lock(part, Metering.CHECKED) for part in parts)
    passed = {part.action.table.name for part in parts if part.is_write and part.throttled is None}
    for part in parts:
        if part.throttled is not None and part.action.table.name not in passed:
            raise part.throttled
    yield from together([lock(part, Metering.GRANTED) for part in parts if part.throttled is not None])
    return all(part.locked for part in parts)


def _lock(context: Context, part: _Part, register: Address, attempt: str, metering: Metering) -> Operation[bool]:
    """Lock an item, and return whether that has succeeded.

    If a plain write has changed the item, decide again at once. Starting over would put the register's write between
    the read and the compare-and-set, and so lose against plain writes every time.
    """
    began = context.monotonic()
    while True:
        value = envelope.encode(Lock(register, attempt, part.old, part.change.state))
        part.locked = (yield Write(part.address, value, part.version, metering=metering)) or 0
        if part.locked or not competes(context, context.monotonic() - began):
            return bool(part.locked)
        value, version = yield Read(part.address, for_update=True)
        held = envelope.decode(value)
        if isinstance(held, Lock) or not (yield from part.plan(context, held, version)):
            return False


def competes(context: Context, seconds: float) -> bool:
    """Whether an attempt that has tried to lock an item for so long tries again."""
    return seconds < locks.overdue_s(context) / 2


def _roll_back(context: Context, parts: list[_Part], at: Address, version: int) -> Operation[None]:
    held, now = [part for part in parts if part.locked], context.time()
    steps = [envelope.store(part.address, part.old, part.locked, now) for part in held]
    steps += [Write(entry, None, None) for part in held for entry in part.change.added]
    return try_all([Write(at, None, version), *steps])


def read(context: Context, items: Sequence[tuple[Table, Item]]) -> Operation[list[Sized | None]]:
    """Return items as they all were at one moment, by reading them until two rounds agree, or else under locks.

    Raises:
        TransactionCanceled: the items kept changing.
        ValidationError: they are larger than `SIZE_MAX`.
    """
    addresses = [table.address(key) for table, key in items]
    retries, tries = Retries(context), 0
    while True:
        began = context.monotonic()
        seen = dict(zip(addresses, (yield from _first_round(addresses)), strict=True))
        changed = (yield from changed_since(context, seen, began)) if len(seen) > 1 else set()
        if not changed:
            distinct = {table.name: table for table, _ in items}.values()
            yield from together(catalog.confirm_read(context, table) for table in distinct)
            return [seen[address][0].item for address in addresses]
        tries += 1
        if tries == READS_MAX_COUNT and (found := (yield from read_locked(context, items))) is not None:
            return found
        yield from retries.pause(_conflict([address in changed for address in addresses]))


def read_locked(context: Context, items: Sequence[tuple[Table, Item]]) -> Operation[list[Sized | None] | None]:
    """Read items that keep changing, by a transaction that leaves them as they are. None: the token may not lock."""
    actions = [Action(table, key, lambda old: old) for table, key in items]
    try:
        outcome = yield from write(replace(context, request_id=None), actions, token=None, fingerprint=b"")
    except AccessDeniedError:
        return None
    return None if outcome is None else [old for old, _ in outcome]


def _first_round(addresses: list[Address]) -> Operation[list[tuple[State, int]]]:
    size = 0

    def observe(address: Address) -> Operation[tuple[State, int]]:
        nonlocal size
        state, version = yield from _observe(address, is_counted=True)
        size += state.item.size if state.item else 0
        if size > SIZE_MAX:
            del state  # which the traceback would keep until all items have arrived
            raise ValidationError("Transaction request cannot be larger than 4 MB")
        return state, version

    return together(map(observe, addresses))


def _observe(address: Address, *, is_counted: bool = False) -> Operation[tuple[State, int]]:
    value, version = yield Read(address, is_counted=is_counted)
    return (yield from locks.visible(address, value, version)), version


def changed_since(context: Context, seen: dict[Address, tuple[State, int]], began: float) -> Operation[set[Address]]:
    """Return items that may have changed since they were *seen*; if none, all were as seen at one moment.

    An item that has come and gone has left a placeholder, unless a gateway of 0.6.0 has deleted it. For that case, one
    absent item is read at that very moment, between the two reads of the others, and any further ones are pinned.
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
    return set(absent) if outlasts_placeholders(context.monotonic() - began) else set()


def outlasts_placeholders(seconds: float) -> bool:
    """Whether a placeholder may have come and gone during reads that took so long."""
    return seconds > envelope.PLACEHOLDER_S / 2


def pin(address: Address) -> Operation[int | None]:
    """Give an absent item a version and return it; None: the item is not absent any more."""
    return perform(envelope.placeholder(address))


def second_round(items: list[Address], unpinned: list[Address]) -> list[list[Address]]:
    """Return the groups in which items are read again, one after the other."""
    return [unpinned, [address for address in items if address not in unpinned]]
