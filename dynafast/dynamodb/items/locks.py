"""Transaction registers, and what readers and writers do when they meet the lock of a transaction.

A register is pending or committed. Deleting a pending register aborts its attempt, and a committed one stays until all
its locks are gone. So a lock that is still there after its register was found missing belongs to an aborted attempt.
"""

from dataclasses import dataclass, replace

import orjson

from dynafast.dynamodb import layout
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.envelope import Lock, State
from dynafast.dynamodb.errors import TransactionConflict
from dynafast.dynamodb.items import receipts
from dynafast.dynamodb.items.retries import Retries
from dynafast.dynamodb.steps import Address, Context, Operation, Read, Write, together
from dynafast.dynamodb.tables import integrity

FORMAT = b"DR1"
OVERDUE_S = 2.0  # others may abort an attempt that has been pending for so long,
OVERDUE_TRIPS = 16  # and for so many round trips: more than it needs even if all its coordinators are far away
LOCKED_MAX_COUNT = 100  # the items of one transaction
TOKEN_S = 600.0  # how long a ClientRequestToken is remembered

assert TOKEN_S >= receipts.REMEMBERED_S, "The register is the retry record of a committed transaction."


@dataclass(slots=True)
class Register:
    """The outcome of a transaction.

    Attributes:
        attempt: a random id. Never the client's token: a retry would commit the locks of an aborted attempt.
        fingerprint: a hash of the request.
        began: the cluster's time. It decides only who waits for whom.
        locked: the items of a committed attempt, until all of them are known to be unlocked.
    """

    attempt: str
    fingerprint: str
    began: float
    committed: bool = False
    locked: tuple[Address, ...] = ()

    @classmethod
    def decode(cls, value: bytes) -> Register:
        """Return the register in a stored value."""
        if not value.startswith(FORMAT):
            raise envelope.unknown_format("A transaction")
        try:
            attempt, fingerprint, began, committed, locked = orjson.loads(value[len(FORMAT) :])
            addresses = tuple(Address(key.encode(), bytes.fromhex(name)) for key, name in locked)
            register = cls(attempt, fingerprint, float(began), committed, addresses)
        except integrity.MALFORMED as error:
            raise integrity.Malformed("A transaction", error) from error
        if len(addresses) > LOCKED_MAX_COUNT or not all(layout.is_shard(key, layout.ITEMS) for key, _ in addresses):
            raise integrity.Malformed("A transaction", "it lists something that a transaction cannot lock")
        return register

    def store(self, address: Address, version: int) -> Write:
        """Return the step that stores the register if it still has *version*. It does not expire while it has locks."""
        locked = [(key.decode(), name.hex()) for key, name in self.locked]
        value = FORMAT + orjson.dumps([self.attempt, self.fingerprint, self.began, self.committed, locked])
        return Write(address, value, version, None if locked else TOKEN_S)


def _register_of(lock: Lock) -> Operation[tuple[Register | None, int]]:
    if not layout.is_shard(lock.register.key, layout.REGISTERS):
        raise integrity.Malformed("The lock of an item", "it points to no transaction")
    value, version = yield Read(lock.register)
    register = None if value is None else Register.decode(value)
    return register if register is not None and register.attempt == lock.attempt else None, version


def visible(address: Address, value: bytes | None, version: int) -> Operation[State]:
    """Return the committed state of an item that was just read. Neither waits nor writes."""
    held = envelope.decode(value)
    if isinstance(held, State):
        return held
    register, _ = yield from _register_of(held)
    if register is not None:
        return held.new if register.committed else held.old
    # Aborted, or committed and forgotten. Any later lock has the state from between the two reads as its old one.
    value, again = yield Read(address)
    held = held if again == version else envelope.decode(value)
    return held if isinstance(held, State) else held.old


def unlocked(context: Context, address: Address, retries: Retries) -> Operation[tuple[State, int]]:
    """Return the state and version of an item as soon as no transaction holds it. The caller means to write it."""
    for_update = True
    while True:
        value, version = yield Read(address, for_update)
        for_update = False  # or waiting would take the promise from the transaction's coordinator again and again
        held = envelope.decode(value)
        if isinstance(held, State):
            return held, version
        register, register_version = yield from _register_of(held)
        if register is None or register.committed:
            yield envelope.store(address, held.old if register is None else held.new, version, context.time())
        elif is_overdue(context, register, retries):
            yield Write(held.register, None, register_version)
        yield from retries.pause(receipts.undecided(context, TransactionConflict()))


def is_overdue(context: Context, register: Register, retries: Retries) -> bool:
    """Whether to abort a pending attempt instead of waiting for it."""
    return max(context.time() - register.began, retries.waited) > overdue_s(context)


def overdue_s(context: Context) -> float:
    """Return for how long an attempt may be pending before others abort it."""
    return max(OVERDUE_S, OVERDUE_TRIPS * context.trip_s)


def finish(context: Context, address: Address, register: Register, version: int) -> Operation[None]:
    """Remove the locks that a committed attempt has left, then let its register expire."""
    if register.locked:
        yield from together(_unlock(context, item, address, register.attempt) for item in register.locked)
        yield finished(address, register, version)


def _unlock(context: Context, address: Address, register: Address, attempt: str) -> Operation[None]:
    value, version = yield Read(address)
    held = envelope.decode(value)
    if isinstance(held, Lock) and decides(register, attempt, held):
        yield envelope.store(address, held.new, version, context.time())  # any other write removes the lock too


def decides(register: Address, attempt: str, lock: Lock) -> bool:
    """Whether a lock is that of an attempt. The id alone proves nothing: a register of another table may copy it."""
    return lock.register == register and lock.attempt == attempt


def finished(address: Address, register: Register, version: int) -> Write:
    """Return the step after the last unlock. The register stays for a while, to recognise its token."""
    return replace(register, locked=()).store(address, version)
