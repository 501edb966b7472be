"""The wire protocol (docs/reference/protocol.md): operations, statuses, error codes, and the ring of keys."""

import re
from enum import Enum, IntEnum, StrEnum, auto
from typing import NamedTuple, TypeGuard

from dynafast.errors import error_for as error_for

HASH_NAME = "xxh3-64"
PARTITIONS_MAX_COUNT = 65_536
ATOMIC_PREFIX = b"\xffatomic\x00"  # nodes store the atomic key K as ATOMIC_PREFIX + K; no other key may begin with it
RESERVED_PREFIX = b"\xffdynafast-reserved\x00"  # in data format 3, no key of a user begins with it, atomic or not
DATABASE_PREFIX = RESERVED_PREFIX + b"d"  # then one byte: the atomic keys of the Redis database with that number
ITEM_PREFIX = RESERVED_PREFIX + b"i"  # then a key and the name of one of its items: see `dynafast._ext.keys`
COLLECTION_PREFIX = ATOMIC_PREFIX + RESERVED_PREFIX + b"c"  # in exports, in the place of ATOMIC_PREFIX for a collection
DATABASES_COUNT = 16
NO_NODE = 0xFFFF  # in the table of RING: no node serves this place
LABEL_MAX = 64  # characters of the name of a node, a zone or a host
ADDRESS_MAX = 300

_LABEL = re.compile(rf"[A-Za-z0-9._-]{{1,{LABEL_MAX}}}")


def is_label(text: object) -> TypeGuard[str]:
    """Whether *text* can name a node, a zone or a host: 1 to 64 letters, digits, dots, dashes or underscores."""
    return isinstance(text, str) and _LABEL.fullmatch(text) is not None


def is_uint(number: object) -> TypeGuard[int]:
    """Whether *number* is an unsigned integer of 64 bits. A bool is not, though Python counts it as an integer."""
    return isinstance(number, int) and not isinstance(number, bool) and 0 <= number < 2**64


def database_prefix(number: int) -> bytes:
    """Return what the atomic keys of a Redis database begin with. Database 0 has the keys of `Client.atomic`."""
    return DATABASE_PREFIX + bytes([number]) if number else b""


def partition_at(position: int, partitions: int) -> int:
    """Return the partition in which a position of the ring lies. *partitions* is their number, a power of two."""
    return position * partitions >> 64


def cursor_at(cluster: bytes, partition: int, after: bytes) -> bytes:
    """Return the cursor of a scan of *cluster* that continues in *partition*, above the object key *after*."""
    return cluster[:8] + partition.to_bytes(4, "big") + after


def cursor_parts(cursor: bytes) -> tuple[int, bytes]:
    """Return the partition and the object key of a scan's cursor."""
    return int.from_bytes(cursor[8:12], "big"), cursor[12:]


class Op(IntEnum):
    """Operations: the first field of every message.

    ``_ext/wire/connection.pyx`` parses the frequent ones, and has the same numbers.
    """

    HELLO = 0
    PING = 1
    GET = 2
    PUT = 3
    RING = 4
    STATUS = 5
    SCAN = 6
    CHANGE = 7
    OK = 8
    FOUND = 9
    WRITTEN = 10
    ERROR = 11
    PART = 12
    FETCHED = 14
    STORED = 15
    FETCH = 16
    STORE = 17
    GOSSIP = 18
    JOIN = 19
    CLAIM = 20
    ROOTS = 21
    KEYS = 22
    READ = 23
    MERGE = 24
    TREE = 25
    ROUND = 26
    REAP = 27
    GIVE = 28
    HINT = 29
    LEAVE = 30
    REMOVE = 31
    WEIGHT = 32
    PLAN = 33
    CHECK = 34
    PERMIT = 35
    REMIND = 36
    UNCLAIM = 37
    UNPERMIT = 38
    LIST = 39
    PREPARE = 40
    ACCEPT = 41
    PUBLISH = 42
    SAME = 43
    PIECES = 44
    RANGE = 45
    SLICE = 46
    STREAM = 47
    UPGRADE = 50
    COMPACT = 52


class Status(StrEnum):
    """Status of a member. Each member states its own, but for `REMOVED`, which an administrator sets."""

    JOINING = "joining"
    UP = "up"
    LEAVING = "leaving"
    LEFT = "left"
    REMOVED = "removed"


GONE = frozenset({Status.LEFT, Status.REMOVED})


class Next(Enum):
    """What the sender of a request does next after an error answer."""

    GIVE_UP = auto()  # every node would answer the same
    ASK_ANOTHER = auto()
    WAIT = auto()  # ask another node, or this one again after a pause: the cause passes


class Meaning(NamedTuple):
    """What an error code means.

    Attributes:
        then: what the sender of the request does next.
        unknown: True: a write answered with this code may have taken effect, or may still do so. False: nothing was
            done.
        stale_ring: the sender's map of which node serves which key is out of date.
        word: what redis clients get in place of the code; None: the code in capitals.
    """

    then: Next = Next.GIVE_UP
    unknown: bool = False
    stale_ring: bool = False
    word: str | None = None


# The only table of what error codes mean. Clients, nodes, the simulator and the connections of redis clients use it.
# docs/reference/protocol.md explains each code, and `error_for` returns its exception.
ERRORS: dict[str, Meaning] = {
    "bad-request": Meaning(word="ERR"),
    "bad-context": Meaning(),
    "too-large": Meaning(word="ERR"),
    "too-many-versions": Meaning(),
    "conflict": Meaning(),
    "fenced": Meaning(),
    "not-a-number": Meaning(word="ERR"),
    "wrong-type": Meaning(word="WRONGTYPE"),
    "late": Meaning(),
    "future-time": Meaning(),
    "clock-ahead": Meaning(Next.WAIT),
    "unauthenticated": Meaning(Next.ASK_ANOTHER, word="NOAUTH"),  # its keys may be old
    "forbidden": Meaning(word="NOPERM"),
    "unknown-op": Meaning(Next.ASK_ANOTHER),  # while a cluster is upgraded, another node may know the operation
    "unavailable": Meaning(Next.ASK_ANOTHER),
    "overloaded": Meaning(Next.WAIT),
    "starting": Meaning(Next.WAIT),
    "stopping": Meaning(Next.WAIT),
    "not-replica": Meaning(Next.WAIT, stale_ring=True),
    "no-seat": Meaning(Next.WAIT, stale_ring=True),
    "change-in-progress": Meaning(Next.WAIT),
    "corrupt": Meaning(Next.ASK_ANOTHER),
    "store-error": Meaning(Next.ASK_ANOTHER),
    "hints-full": Meaning(Next.ASK_ANOTHER),
    "stale-round": Meaning(Next.ASK_ANOTHER),
    "outbid": Meaning(Next.ASK_ANOTHER),
    "reaped": Meaning(Next.ASK_ANOTHER),
    "view-differs": Meaning(Next.ASK_ANOTHER),
    "uncertain": Meaning(Next.ASK_ANOTHER, unknown=True),
    "timeout": Meaning(Next.ASK_ANOTHER, unknown=True),
    "earlier-start": Meaning(Next.WAIT),
    "version-mismatch": Meaning(),
    "wrong-cluster": Meaning(),
    "wrong-node": Meaning(),
    "removed": Meaning(),
    "stale-generation": Meaning(),
    "name-taken": Meaning(),
    "unknown-node": Meaning(),
    "unreachable": Meaning(),
    "leaving": Meaning(),
    "alive": Meaning(),
    "too-few-hosts": Meaning(),
    "would-lose": Meaning(),
    "config-mismatch": Meaning(),
}
_UNLISTED = Meaning(Next.ASK_ANOTHER)  # a code that a later release has added: nothing was done


def meaning(code: str) -> Meaning:
    """Return the meaning of an error code. A code that is not in `ERRORS` means that nothing was done."""
    return ERRORS.get(code, _UNLISTED)
