"""The wire protocol (docs/reference/protocol.md): operations, statuses, error codes, and the ring of keys.

* `limits`: the sizes, counts and versions that nodes and clients accept from each other.
* `messages`: the types of the requests that nodes handle in Python, by subject.
* `address`: the addresses of nodes.
* `access`: what a caller may do.
* `prefix_limits`: the limits that operators put on prefixes.
* `lock_ids`: the values of locks.
* `standby`: the role of a cluster.
* `costs`: what requests cost a node.
* `backoff`: how long to wait before a retry.
"""

import re
from enum import Enum, Flag, IntEnum, StrEnum, auto
from typing import Any, NamedTuple, Self, TypeGuard

from dynafast.errors import error_for as error_for
from dynafast.protocol.access import Level

HASH_NAME = "xxh3-64"
PARTITIONS_MAX_COUNT = 65_536
ATOMIC_PREFIX = b"\xffatomic\x00"  # nodes store the atomic key K as ATOMIC_PREFIX + K; no other key may begin with it
RESERVED_PREFIX = b"\xffdynafast-reserved\x00"  # no key of a user begins with it, atomic or not
DATABASE_PREFIX = RESERVED_PREFIX + b"d"  # then one byte: the atomic keys of the Redis database with that number
ITEM_PREFIX = RESERVED_PREFIX + b"i"  # then a key and the name of one of its items: see `dynafast._ext.keys`
COLLECTION_PREFIX = ATOMIC_PREFIX + RESERVED_PREFIX + b"c"  # in exports, in the place of ATOMIC_PREFIX for a collection
DATABASES_COUNT = 16

# A user's key may begin with these, and so do the stored keys of other kinds, whatever their names are.
MARK_BEGINNINGS = frozenset(mark[:size] for mark in (ATOMIC_PREFIX, RESERVED_PREFIX) for size in range(1, len(mark)))

LOG_START = bytes(16)  # the position at which the change feed's log of a new node begins
FEED_KEYS_MAX = 128  # in one STATES
IS_COLLECTION, APPENDS, KEEPS_VALUE = 1, 2, 4  # the flags of a state in APPLY; the last is for FENCE
IF_MISSING, IF_NO_VALUE = "missing", "no-value"  # the conditions of APPLY
NEEDS_UPGRADE = "a node runs release 0.6.0, which cannot write only the missing keys: upgrade all nodes first"
NO_NODE = 0xFFFF  # in the table of RING: no node serves this place
LABEL_MAX = 64  # characters of the name of a node, a zone or a host
ADDRESS_MAX = 300
DEFAULT_ZONE = "default"
LABEL_PATTERN = rf"[A-Za-z0-9._-]{{1,{LABEL_MAX}}}"

_LABEL = re.compile(LABEL_PATTERN)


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


def size_of(state: list[Any]) -> int:
    """Return the bytes of the values in a state of STATES: the one of an atomic key, or the versions of another."""
    return sum(len(row[4]) for row in state[1]) if isinstance(state[1], list) else len(state[1] or b"")


class Role(Flag):
    """Who is at the other end of a connection that a node has accepted, according to its HELLO."""

    NOBODY = 0
    CLIENT = auto()
    PEER = auto()
    JOINER = auto()  # a node that is not a member yet


class Scope(Enum):
    """Which keys a request reaches, and so whether a token with a key prefix may send it."""

    ALL_KEYS = auto()  # it may not
    NO_KEYS = auto()
    KEY = auto()  # the field named `key` must have the prefix
    KEY_OR_NULL = auto()  # likewise, unless that field is null
    HANDLER = auto()  # the request's handler must limit it to `Connection.prefix`


class Op(IntEnum):
    """The table of operations. A message is ``[number, id, *fields]``, and its row has the attributes below, in order.

    A connection checks every request against its row before any handler sees it (``_ext/wire/connection_rights.pxi``).
    What a row leaves out is refused: by default nobody may send it, it needs an admin, and no prefix token will do.
    `dynafast.protocol.messages` has the types of the fields and of the response.

    Attributes:
        fields: the names of the fields after the id, which give their number and the position of the key.
        roles: who may send it as a request.
        right: the lowest level that may. As the one exception, a reader may send CHANGE with the action ``get``.
        scope: which keys it reaches.
        response: the name of the operation that responds to it, unless that is ERROR.
    """

    _value_: int
    fields: list[str]
    roles: Role
    right: Level
    scope: Scope
    response: str

    def __new__(
        cls,
        number: int,
        fields: str = "",
        roles: Role = Role.NOBODY,
        right: Level = Level.ADMIN,
        scope: Scope = Scope.ALL_KEYS,
        response: str = "OK",
    ) -> Self:
        """Make a member from its row."""
        op = int.__new__(cls, number)
        op._value_ = number
        op.fields, op.roles, op.right, op.scope, op.response = fields.split(), roles, right, scope, response
        return op

    @property
    def form(self) -> str:
        """The message as the protocol's reference and errors show it: ``[2, id, key, options]``."""
        return f"[{', '.join([str(self.value), 'id', *self.fields])}]"

    HELLO = 0, "fields"
    PING = 1, "", Role.CLIENT | Role.PEER, Level.READ, Scope.NO_KEYS
    GET = 2, "key options", Role.CLIENT | Role.PEER, Level.READ, Scope.KEY, "FOUND"
    PUT = 3, "key value context write_id options", Role.CLIENT | Role.PEER, Level.WRITE, Scope.KEY, "WRITTEN"
    RING = 4, "key", Role.CLIENT | Role.PEER, Level.READ, Scope.KEY_OR_NULL
    STATUS = 5, "options", Role.CLIENT | Role.PEER, Level.READ, Scope.NO_KEYS
    SCAN = 6, "options", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    CHANGE = 7, "key action argument write_id options", Role.CLIENT | Role.PEER, Level.WRITE, Scope.KEY
    OK = 8, "result"
    FOUND = 9, "versions context receipt time"
    WRITTEN = 10, "dot live context receipt time versions"
    ERROR = 11, "code message details"
    PART = 12, "last chunk"
    FETCHED = 14, "seats round record"
    STORED = 15, "seats flags owners record"
    FETCH = 16, "key digest", Role.PEER, Level.ADMIN, Scope.ALL_KEYS, "FETCHED"
    STORE = 17, "key target flags round record", Role.PEER, Level.ADMIN, Scope.ALL_KEYS, "STORED"
    GOSSIP = 18, "message", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    JOIN = 19, "request", Role.JOINER, Level.ADMIN, Scope.ALL_KEYS
    CLAIM = 20, "claims removals", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    ROOTS = 21, "partitions", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    KEYS = 22, "partition leaf after limit", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    READ = 23, "partition keys round", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    OFFER = 74, "partition round digests", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    MERGE = 24, "partition round records", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    TREE = 25, "partition depth first count", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    ROUND = 26, "request", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    REAP = 27, "request", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    PREFETCH = 75, "keys", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    HOME = 76, "partitions", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    SILENT = 161, "node", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    RECOUNT = 162, "", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    GC_PROMISE = 84, "keys round ballot states", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    GC_ACCEPT = 85, "keys round records", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    GC_VERIFY = 86, "keys digests view", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    GC_REAP = 89, "keys digests slot", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    GC_BARRIER = 140, "round view", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    GC_PASSED = 141, "round view reports watermark_ms", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    GIVE = 28, "partitions removals", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    HINT = 29, "round hints", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    LEAVE = 30, "name", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    STAY = 92, "name", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    REMOVE = 31, "name accept_loss", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    FAILOVER = 190, "name", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    ADD_REGION = 191, "name first dry_run", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    MAY_GROW = 192, "regions members", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    WEIGHT = 32, "name weight", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    PLAN = 33, "change", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    CHECK = 34, "", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    PERMIT = 35, "kind node", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    REMIND = 36, "gifts removals", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    UNCLAIM = 37, "places", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    UNPERMIT = 38, "node", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    LIST = 39, "partition after prefix", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    PREPARE = 40, "key round ballot", Role.PEER, Level.ADMIN, Scope.ALL_KEYS, "FETCHED"
    ACCEPT = 41, "key round record", Role.PEER, Level.ADMIN, Scope.ALL_KEYS, "STORED"
    PROPOSE = 133, "key round base record", Role.PEER, Level.ADMIN, Scope.ALL_KEYS, "STORED"
    PUBLISH = 42, "channel message", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    GOODBYE = 110, "", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    SUBSCRIPTIONS = 111, "kind prefix names", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    SCRIPTS = 112, "action group items", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    FLUSHING = 113, "databases prefix", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    SAME_ROOTS = 150, "roots", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    PIECES = 44, "partition leaf after last kept", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    RANGE = 45, "key options", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    SLOPPY_RANGE = 67, "key options", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    SLICE = 46, "key start stop reverse limit bytes digest", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    STREAM = 47, "partition after round", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    UPGRADE = 50, "step for_all", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    COMPACT = 52, "start", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    REPLACE = 53, "key digest flags round record", Role.PEER, Level.ADMIN, Scope.ALL_KEYS, "STORED"
    GET_FOR_UPDATE = 62, "key options", Role.CLIENT | Role.PEER, Level.WRITE, Scope.KEY
    FEED = 54, "prefix position wait", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    KEPT_FEED = 171, "node prefix position", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    KEEP_LOG = 172, "node after entries restart", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    STATES = 55, "keys", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    CONFIRM = 56, "round rows", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    SETTLE = 57, "keys", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    APPLY = 58, "writer states", Role.CLIENT | Role.PEER, Level.WRITE, Scope.HANDLER
    FENCE = 63, "writer states", Role.CLIENT | Role.PEER, Level.WRITE, Scope.HANDLER
    LOAD = 59, "step writer round rows", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    PAGE = 64, "prefix cursor end packed relay", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    LOCAL_PAGE = 132, "prefix cursor end packed relay", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    WIDE_PAGE = 134, "prefix cursor end packed relay absent", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    WIDE_LOCAL_PAGE = 135, "prefix cursor end packed relay absent", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    MATCH = 65, "prefix bounded now extents", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    APPLY_PAGE = 66, "writer page", Role.CLIENT | Role.PEER, Level.WRITE, Scope.HANDLER
    TOP = 80, "prefix", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    USAGE = 81, "prefix partition cursor", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    STANDBY = 60, "step role", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    REACH = 160, "name", Role.CLIENT | Role.PEER, Level.READ, Scope.NO_KEYS
    HORIZON = 130, "", Role.CLIENT | Role.PEER, Level.WRITE, Scope.NO_KEYS
    PROMISE = 131, "step", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    SETTINGS = 196, "section changes", Role.CLIENT | Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    SHARE = 197, "message", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    LIMITS = 200, "of_all", Role.CLIENT | Role.PEER, Level.READ, Scope.HANDLER
    LIMIT_USE = 201, "rows", Role.PEER, Level.ADMIN, Scope.ALL_KEYS
    LIMIT_COUNT = 202, "partition cursor", Role.PEER, Level.ADMIN, Scope.ALL_KEYS


# The requests of clients that wait for a node's budget. The others are cheap, wait on purpose, or are an operator's.
BUDGETED = frozenset({Op.GET, Op.PUT, Op.CHANGE, Op.GET_FOR_UPDATE, Op.RANGE, Op.SLOPPY_RANGE, Op.SCAN, Op.STATES})
BUDGETED |= {Op.PAGE, Op.LOCAL_PAGE, Op.WIDE_PAGE, Op.WIDE_LOCAL_PAGE, Op.APPLY, Op.APPLY_PAGE, Op.FENCE, Op.USAGE}


class Status(StrEnum):
    """Status of a member. Each member states its own, but for `REMOVED`, which an administrator sets."""

    JOINING = "joining"
    UP = "up"
    LEAVING = "leaving"
    LEFT = "left"
    REMOVED = "removed"


GONE = frozenset({Status.LEFT, Status.REMOVED})


class Next(Enum):
    """What the sender of a request does next after an error response."""

    GIVE_UP = auto()  # every node would respond the same
    ASK_ANOTHER = auto()
    WAIT = auto()  # ask another node, or this one again after a pause: the cause passes
    SLOW_DOWN = auto()  # every node would respond the same until ``retry_after_ms`` is over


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
    "no-feed": Meaning(),
    "feed-gap": Meaning(),
    "standby": Meaning(Next.ASK_ANOTHER, word="READONLY"),  # this node may have missed a promotion
    "superseded": Meaning(),
    "unauthenticated": Meaning(Next.ASK_ANOTHER, word="NOAUTH"),  # its keys may be old
    "forbidden": Meaning(word="NOPERM"),
    "unknown-op": Meaning(Next.ASK_ANOTHER),  # while a cluster is upgraded, another node may know the operation
    "unavailable": Meaning(Next.ASK_ANOTHER),
    "overloaded": Meaning(Next.WAIT),
    "throttled": Meaning(Next.SLOW_DOWN),
    "limited": Meaning(),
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
    "would-fail-over": Meaning(),
    "config-mismatch": Meaning(),
}
_UNLISTED = Meaning(Next.ASK_ANOTHER)  # a code that a later release has added: nothing was done


def meaning(code: str) -> Meaning:
    """Return the meaning of an error code. A code that is not in `ERRORS` means that nothing was done."""
    return ERRORS.get(code, _UNLISTED)


def all_nodes(ring: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the members in a response to RING, including those in other regions."""
    return [*ring["nodes"], *ring.get("remote_nodes", ())]
