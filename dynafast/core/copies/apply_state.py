"""Which states an APPLY may have, and the records that it makes (`dynafast.core.copies.apply`).

All states of one writer share an *actor*, and each request has a higher counter than the one before. A causal context
covers all lower counters of an actor. So a request that was delayed, for however long, loses to every later one of its
writer, at any replica and in any order. For the same purpose, an atomic key lists the actor and the counter among its
last changes.

A request with a condition replaces nothing that a user has written. It *keeps* a key that is not missing. A write that
its read has not seen stays as a sibling, or wins if it is an overwrite or a delete: see `stamp_of`.

May not: keep state, or ask another node.
"""

from typing import Any

from dynafast._ext.clock import from_ms
from dynafast._ext.data.atomic import Register
from dynafast._ext.data.record import Record
from dynafast._ext.data.values import END_MAX
from dynafast._ext.states import StatePage
from dynafast.errors import BadRequestError
from dynafast.protocol import APPENDS, ATOMIC_PREFIX, IF_NO_VALUE, IS_COLLECTION, KEEPS_VALUE
from dynafast.protocol.limits import APPLY_AGE_MAX_MS, APPLY_NUMBER_MAX, PAGE_MAX_COUNT, STAMP_AGE_MAX_MS
from dynafast.protocol.messages import Row, Writer

AGE_MAX = from_ms(APPLY_AGE_MAX_MS)
ATOMIC_EXPIRY_MAX = from_ms(END_MAX)  # Redis commands can set an expiry as late as this
KEPT = "kept"  # the result in LOAD for a key that does not meet the condition


def check_states(rows: list[Row]) -> None:
    """Raise BadRequestError unless each state suits the kind of its key, and no key has two."""
    if len({row.key for row in rows}) < len(rows):
        raise BadRequestError("a request may have only one state for each key")
    for row in rows:
        if row.key == ATOMIC_PREFIX:
            raise BadRequestError("the name of an atomic key must not be empty")
        expiry_max = ATOMIC_EXPIRY_MAX if row.is_atomic else APPLY_NUMBER_MAX
        if any(expiry > expiry_max for _, expiry in row.values):
            raise BadRequestError(f"an expiry of {row.key!r} is out of range")
        if row.flags not in ((0, IS_COLLECTION, KEEPS_VALUE) if row.is_atomic else (0, APPENDS)):
            raise BadRequestError(f"the flags of {row.key!r} are invalid")
        if row.is_atomic and len(row.values) > 1:
            raise BadRequestError(f"{row.key!r} is an atomic key, and can have only one value")


def page_of(data: bytes) -> StatePage:
    """Return the page of an APPLY_PAGE. Raises BadRequestError."""
    try:
        page = StatePage(data)
    except ValueError as error:
        raise BadRequestError(str(error)) from error
    if len(page) > PAGE_MAX_COUNT:
        raise BadRequestError(f"a request may have a page of at most {PAGE_MAX_COUNT} states")
    return page


def has_arrived(writer: Writer, record: Record, flags: int) -> bool:
    """Whether an ordinary record has seen the request, or a later one of its writer. *flags*: those of the state.

    With a condition, an earlier attempt counts too. A user may have changed its value, so it must not be replaced.
    """
    least = 1 if writer.condition and flags != APPENDS else writer.counter
    return any(actor == writer.actor and counter >= least for actor, counter, _ in record.context)


def keeps_record(writer: Writer, record: Record) -> bool:
    """Whether the condition protects an ordinary key: it has another writer's tombstone, or value that is live."""
    versions = zip(record.versions, record.expiries, strict=True)
    others = (expiry for version, expiry in versions if version[0] != writer.actor)
    return writer.condition is not None and any(not 0 < expiry <= writer.time for expiry in others)


def keeps_register(writer: Writer, row: Row, register: Register) -> bool:
    """Whether the condition protects an atomic key. One that has a version but no value was deleted, or has expired."""
    if writer.condition is None or row.flags == KEEPS_VALUE:
        return False
    return register.value is not None if writer.condition == IF_NO_VALUE else register.version != 0


def stamp_of(writer: Writer) -> int:
    """Return the least rank of the new versions.

    An overwrite or a delete that reaches the replicas after the read may have been sent before this request. With a
    condition it must win all the same, so the versions rank below the oldest stamp that a node would still accept.
    """
    return max(1, writer.time - from_ms(STAMP_AGE_MAX_MS)) if writer.condition else writer.time


def new_record(writer: Writer, row: Row, seen: Record, marks: tuple[int, ...]) -> Record:
    """Return the record that replaces all that *seen* covers. Its new versions have the rank and floor in *marks*."""
    versions: list[Any] = []
    if row.flags & APPENDS:
        kept = zip(seen.versions, seen.expiries, seen.marks, strict=True)
        versions = [(*version, (), *rest) for version, *rest in kept if version[0] == writer.actor]
    for number, (value, expiry) in enumerate(row.values or [(None, 0)]):
        counter, time = writer.counter + number, writer.time + number
        write_id = (writer.actor << 64 | counter).to_bytes(16, "big")
        versions.append((writer.actor, counter, time, write_id, value, (), expiry, marks))
    context = [entry for entry in seen.context if entry[0] != writer.actor]
    return Record([*context, versions[-1][:3]], versions)


def is_listed(writer: Writer, register: Register) -> bool:
    """Whether an atomic key has seen the request, or a later one of its writer."""
    return any(name == writer.actor and counter >= writer.counter for name, _, counter in register.changes)


def without_used_version(row: Row, held: int, epoch: int) -> Row:
    """Return the state, without its version if the key may already have used that version.

    A key without a version may have had this one, or a later one, before GC deleted its record. *held* is the key's
    version, and *epoch* the highest GC epoch of the seats that were read.
    """
    return row._replace(version=0) if not held and row.version <= epoch else row
