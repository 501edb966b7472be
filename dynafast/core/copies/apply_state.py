"""What an APPLY consists of, and the records that it makes (`dynafast.core.copies.apply`).

All states of one writer share an *actor*, and each request has a higher counter than the one before. A causal context
covers all lower counters of an actor. So a request that was delayed, for however long, loses to every later one of its
writer, at any replica and in any order. For the same purpose, an atomic key lists the actor and the counter among its
last changes.

May not: keep state, or ask another node.
"""

from typing import Any, NamedTuple, Self

from dynafast._ext.clock import from_ms
from dynafast._ext.data.atomic import Register
from dynafast._ext.data.record import NEVER, Record
from dynafast._ext.data.values import END_MAX
from dynafast._ext.states import StatePage
from dynafast.errors import BadRequestError
from dynafast.limits import APPLY_AGE_MAX_MS, APPLY_MAX_COUNT, APPLY_NUMBER_MAX, KEY_MAX, PAGE_MAX_COUNT, VALUE_MAX
from dynafast.protocol import APPENDS, ATOMIC_PREFIX, IS_COLLECTION, KEEPS_VALUE, is_uint

AGE_MAX = from_ms(APPLY_AGE_MAX_MS)
ATOMIC_EXPIRY_MAX = from_ms(END_MAX)  # Redis commands can set an expiry as late as this


class Writer(NamedTuple):
    """Who has sent an APPLY, and when.

    Attributes:
        mirror: ``[term, generation]`` of a mirror; None for any other client.
        actor, counter: the dot of the first version of each key. Further versions count up.
        time: the timestamp of the first version of each key, likewise.
    """

    mirror: list[int] | None
    actor: int
    counter: int
    time: int

    @classmethod
    def from_wire(cls, fields: Any) -> Self:
        """Check the field ``writer`` of a request. Raises BadRequestError."""
        match fields:
            case [None | [_, _] as mirror, actor, counter, time] if is_uint(actor) and actor and counter:
                if all(map(_is_number, [counter, time, *(mirror or ())])):
                    return cls(mirror, actor, counter, time)
        raise BadRequestError("a writer must be [null or [term, generation], actor, counter, time]")


class Row(NamedTuple):
    """The state of one key.

    Attributes:
        key: the stored key.
        values: ``[value, expiry or 0]`` for each version, the oldest first; empty: it is deleted.
        version, fence: the version and the fencing token of an atomic key.
        flags: `IS_COLLECTION`; `APPENDS`: the values join those that the writer's previous request has stored; or
            `KEEPS_VALUE`: the state only raises the fencing token of an atomic key, and also its version if the key has
            no value.
    """

    key: bytes
    values: list[list[Any]]
    version: int
    fence: int
    flags: int

    @property
    def is_atomic(self) -> bool:
        """Whether the key is atomic."""
        return self.key.startswith(ATOMIC_PREFIX)


def rows_of(field: object) -> list[Row]:
    """Check the field ``states`` of a request. Raises BadRequestError."""
    if not isinstance(field, list) or len(field) > APPLY_MAX_COUNT:
        raise BadRequestError(f"a request may have a list of at most {APPLY_MAX_COUNT} states")
    rows = [_row(fields) for fields in field]
    if len({row.key for row in rows}) < len(rows):
        raise BadRequestError("a request may have only one state for each key")
    return rows


def page_of(field: object) -> StatePage:
    """Check the field ``page`` of a request. Raises BadRequestError."""
    try:
        page = StatePage(field if isinstance(field, bytes) else b"")
    except ValueError as error:
        raise BadRequestError(str(error)) from error
    if len(page) > PAGE_MAX_COUNT:
        raise BadRequestError(f"a request may have a page of at most {PAGE_MAX_COUNT} states")
    return page


def _row(fields: object) -> Row:
    if not isinstance(fields, list) or len(fields) != len(Row._fields):
        raise BadRequestError("a state must be [key, [[value, expiry], ...], version, fence, flags]")
    row = Row(*fields)
    if not isinstance(row.key, bytes) or not 0 < len(row.key) <= KEY_MAX or row.key == ATOMIC_PREFIX:
        raise BadRequestError(f"the key of a state must be a byte string of 1 to {KEY_MAX} bytes")
    end_max = ATOMIC_EXPIRY_MAX if row.is_atomic else APPLY_NUMBER_MAX
    if not isinstance(row.values, list) or not all(_is_value(pair, end_max) for pair in row.values):
        raise BadRequestError(f"{row.key!r} must have a list of [value of at most {VALUE_MAX} bytes, expiry]")
    flags = (0, IS_COLLECTION, KEEPS_VALUE) if row.is_atomic else (0, APPENDS)
    if not (_is_number(row.version) and is_uint(row.fence) and row.flags in flags):
        raise BadRequestError(f"the version, the fence or the flags of {row.key!r} are invalid")
    if row.is_atomic and len(row.values) > 1:
        raise BadRequestError(f"{row.key!r} is an atomic key, and can have only one value")
    return row


def _is_value(pair: object, end_max: int) -> bool:
    if type(pair) is not list or len(pair) != 2:
        return False
    return type(pair[0]) is bytes and len(pair[0]) <= VALUE_MAX and is_uint(pair[1]) and pair[1] <= end_max


def _is_number(value: object) -> bool:
    return is_uint(value) and value <= APPLY_NUMBER_MAX


def has_arrived(writer: Writer, record: Record) -> bool:
    """Whether an ordinary record has seen the request, or a later one of its writer."""
    return any(actor == writer.actor and counter >= writer.counter for actor, counter, _ in record.context)


def new_record(writer: Writer, row: Row, seen: Record, marks: tuple[int, ...]) -> Record:
    """Return the record that replaces all that *seen* covers. Its new versions have the rank and floor in *marks*."""
    versions: list[Any] = []
    if row.flags & APPENDS:
        kept = zip(seen.versions, seen.expiries, seen.marks, strict=True)
        versions = [(*version, (), *rest) for version, *rest in kept if version[0] == writer.actor]
    last = max(seen.last, writer.time + AGE_MAX)
    for number, (value, expiry) in enumerate(row.values or [[None, 0]]):
        counter, time = writer.counter + number, writer.time + number
        write_id = (writer.actor << 64 | counter).to_bytes(16, "big")
        versions.append((writer.actor, counter, time, write_id, value, (), expiry, marks))
        last = max(last, expiry or (0 if value is None else NEVER))
    context = [entry for entry in seen.context if entry[0] != writer.actor]
    return Record([*context, versions[-1][:3]], versions, last)


def is_listed(writer: Writer, register: Register) -> bool:
    """Whether an atomic key has seen the request, or a later one of its writer."""
    return any(name == writer.actor and counter >= writer.counter for name, _, counter in register.changes)


def without_used_version(row: Row, held: int, epoch: int) -> Row:
    """Return the state, without its version if the key may already have used that version.

    A key without a version may have had this one, or a later one, before GC deleted its record. *held* is the key's
    version, and *epoch* the highest GC epoch of the seats that were read.
    """
    return row._replace(version=0) if not held and row.version <= epoch else row
