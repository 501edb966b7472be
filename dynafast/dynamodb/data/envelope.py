"""The envelope: the value under which an item of a table is stored. docs/internals/dynamodb.md has the format."""

import struct
from dataclasses import dataclass, field
from typing import NamedTuple

import orjson

from dynafast._ext.dynamodb.sized import item_in as item_in
from dynafast.dynamodb.errors import InternalServerError
from dynafast.dynamodb.items import receipts
from dynafast.dynamodb.steps import Address, Write
from dynafast.dynamodb.streams import records
from dynafast.dynamodb.tables.schema import Sized
from dynafast.protocol.limits import TTL_MAX_MS

STATE, LOCK = b"DS1", b"DL1"  # the kind of envelope, and the version of its format
STREAMED = b"DS2"  # a state that is pinned or has an outbox
STATES = (STATE, STREAMED)
GRACE_S = 60.0  # an item outlives its TTL attribute by so long
PLACEHOLDER_S = 60.0
_HEAD = struct.Struct(">3sII")
_BODY = _HEAD.size
_PLAIN = b"[0,null,{}"  # the epoch, expiry and marks of most items, which spares them the JSON library
_OUTBOX = b"\n"  # ends the JSON after the item, which has no line break


@dataclass(slots=True)
class State:
    """An item, or its absence, with what the gateway keeps beside it.

    Attributes:
        epoch: that of the table definition which the writer used.
        expires: the time in the TTL attribute, if that definition has one.
        marks: by index id, the random end of the name of the one entry that counts for this item, in hexadecimal.
        receipts: the last requests that it has answered; see `dynafast.dynamodb.items.receipts`.
        pinned: nodes must not expire it; see `dynafast.dynamodb.streams.outbox`.
        outbox: its stream records that may be unpublished, the oldest first. With any, it does not expire either.
    """

    item: Sized | None = None
    epoch: int = 0
    expires: float | None = None
    marks: dict[str, str] = field(default_factory=dict)
    receipts: bytes = receipts.NONE
    pinned: bool = False
    outbox: tuple[records.StreamRecord, ...] = ()


class Lock(NamedTuple):
    """An item in a transaction. It has the state *new* once *register* says that *attempt* has committed."""

    register: Address
    attempt: str
    old: State
    new: State


def encode(held: State | Lock) -> bytes:
    """Return the envelope."""
    if isinstance(held, Lock):
        owner = orjson.dumps([held.register.key.decode(), held.register.name.hex(), held.attempt])
        old = encode(held.old)
        return b"".join((_HEAD.pack(LOCK, len(owner), len(old)), owner, old, encode(held.new)))
    body, size = (b"", 0) if held.item is None else (held.item.json, held.item.size)
    is_plain = not held.epoch and held.expires is None and not held.marks
    fields = _PLAIN if is_plain else orjson.dumps([held.epoch, held.expires, held.marks])[:-1]
    if held.pinned or held.outbox:
        head, pinned = _HEAD.pack(STREAMED, len(body), size), b"true" if held.pinned else b"false"
        outbox = records.pack(held.outbox)
        return b"".join((head, body, fields, b",", held.receipts, b",", pinned, b"]", _OUTBOX, outbox))
    return b"".join((_HEAD.pack(STATE, len(body), size), body, fields, b",", held.receipts, b"]"))


def decode(value: bytes | None) -> State | Lock:
    """Return what an envelope holds; None is an absent item."""
    if value is None:
        return State()
    if value[:3] != LOCK:
        return _state(value)
    _, owner_length, old_length = _HEAD.unpack_from(value)
    old = _BODY + owner_length
    key, name, attempt = orjson.loads(value[_BODY:old])
    register = Address(key.encode(), bytes.fromhex(name))
    return Lock(register, attempt, _state(value[old : old + old_length]), _state(value[old + old_length :]))


def _state(value: bytes) -> State:
    if (kind := value[:3]) not in STATES:
        raise unknown_format("An item")
    item = item_in(value)
    start = _BODY if item is None else _BODY + len(item.json)
    if kind == STATE and value.startswith(_PLAIN, start):
        return State(item, 0, None, {}, value[start + len(_PLAIN) + 1 : -1])
    middle = value.index(b"},[", start) + 1  # the marks are the first object, and hold only hexadecimal digits
    epoch, expires, marks = orjson.loads(value[start:middle] + b"]")
    if kind == STATE:
        return State(item, epoch, expires, marks, value[middle + 1 : -1])
    end = value.index(_OUTBOX, middle)
    listed, _, pinned = value[middle + 1 : end].rpartition(b",")
    return State(item, epoch, expires, marks, listed, pinned == b"true]", records.unpack(value, end + 1))


def unknown_format(what: str) -> InternalServerError:
    """Return the error for stored data that this release cannot read."""
    return InternalServerError(f"{what} was written by a newer gateway or by another program. Upgrade this gateway.")


def store(address: Address, state: State, version: int, now: float) -> Write:
    """Return the step that gives an item *state*, with its expiry, if it still has *version*.

    An absent item is stored as a placeholder for `PLACEHOLDER_S`, or for as long as its receipts are needed.
    So no item can come and go between two reads that find nothing within that time.
    """
    if state.pinned or state.outbox:
        return Write(address, encode(state), version)
    if state.item is None:
        return Write(address, encode(state), version, max(PLACEHOLDER_S, receipts.needed_s(state.receipts, now)))
    ttl = None if state.expires is None else max(state.expires + GRACE_S - now, receipts.REMEMBERED_S)
    return Write(address, encode(state), version, ttl if ttl is None or ttl * 1000 < TTL_MAX_MS else None)


def kept_until(expires: float, listed: bytes) -> float:
    """Return when an item with this TTL attribute goes. It stays while the receipt of its last write is needed."""
    return max(expires + GRACE_S, receipts.last_write(listed) + receipts.REMEMBERED_S)


def placeholder(address: Address) -> Write:
    """Return the step that gives an absent item a version. Version 0 recurs, so it cannot prove anything."""
    return Write(address, encode(State()), 0, PLACEHOLDER_S)
