"""Finds all keys behind a Redis URL: those of each database, and in a Redis Cluster those of each primary.

A key that moves between two primaries can escape the scans of both. So a slot counts as read only if it had the same
owner, with the same epoch and no migration, before and after the scan. A node raises its epoch when it takes a slot
from one with a higher epoch, so this also notices a slot that has moved away and back. Other slots are read again.
"""

import re
import time
from collections import defaultdict
from collections.abc import Iterator
from itertools import islice
from typing import Any, NamedTuple

from hiredis import ReplyError
from redis import SSLConnection
from redis.crc import REDIS_CLUSTER_HASH_SLOTS, key_slot

from dynafast.copies.redis.server import Server, connection_options
from dynafast.copies.redis.values import MOVED, RedisEntry, Skipped, ValueReader
from dynafast.errors import DynafastError, NotReachedError
from dynafast.protocol.backoff import Backoff

SCAN_COUNT = 1000
KVROCKS_SCAN_COUNT = 100  # it remembers 16,384 cursors, and measuring one collection can take 65
DATABASES_MAX = 65_536  # how many are looked for
PASSES_COUNT = 12  # over the slots that have moved
PAUSES = Backoff(0.1, 5.0)  # between them

_NO_SUCH_DATABASE = re.compile(r"out of range|invalid DB index|cluster mode", re.IGNORECASE)


class _Node(NamedTuple):
    """A primary of a Redis Cluster, in one configuration epoch. Without a host, it is the server of the URL."""

    host: str
    port: int
    id: str = ""
    epoch: str = ""


class RedisSource:
    """The server at *url*, which is as redis-py takes it. If it names a database, only that is read.

    Args:
        password: used if the URL has none.
        timeout: seconds to wait for each response.

    Attributes:
        total: about how many keys there are; 0 if the server does not count them, as Kvrocks does not.

    Raises:
        ConfigError: the URL is malformed.
        NotReachedError: also from `read`: a server does not respond, or cannot serve at present.
        DynafastError: also from `read`: it refuses a command, or may lack keys.
    """

    def __init__(self, url: str, *, password: str | None = None, timeout: float = 5.0) -> None:
        self._options = connection_options(url, password, timeout)
        self._is_kvrocks = False
        self._is_cluster = self._check_role()
        nodes = set(self._owners().values()) if self._is_cluster else [None]
        self.total = sum(sum(self._databases(self._options_of(node)).values()) for node in nodes)

    def read(self) -> Iterator[RedisEntry | Skipped]:
        """Yield all keys. One that is written or moved meanwhile may come twice."""
        if not self._is_cluster:
            yield from self._read(self._options)
            self._check_role()
            return
        unread = set(range(REDIS_CLUSTER_HASH_SLOTS))
        for pause_s in islice(PAUSES, PASSES_COUNT):
            before, redirected = self._owners(), set()
            shards: dict[_Node, set[int]] = defaultdict(set)
            for slot in sorted(unread & before.keys()):
                shards[before[slot]].add(slot)
            for node, slots in shards.items():
                for found in self._read(self._options_of(node), slots):
                    if isinstance(found, Skipped) and found.reason == MOVED:
                        redirected.add(key_slot(found.key))
                    else:
                        yield found
            unread -= {slot for slot, _ in before.items() & self._owners().items()} - redirected
            if not unread:
                return
            time.sleep(pause_s)
        raise DynafastError(
            f"{len(unread):,} of the Redis Cluster's slots, first {min(unread)}, keep moving or have no owner, so their"
            " keys may be missing. Let the resharding finish, or run redis-cli --cluster fix, and import again"
        )

    def _check_role(self) -> bool:
        """Return whether the server belongs to a Redis Cluster. Refuse any other replica that may lack keys."""
        with Server(self._options) as server:
            info, hello = server.pipeline([("INFO",), ("HELLO", 2)])  # every user has the right to HELLO
        facts = dict(zip(hello[::2], hello[1::2], strict=True)) if isinstance(hello, list) else {}
        facts |= re.findall(rb"(\w+):(.*)\r\n", info) if isinstance(info, bytes) else ()
        self._is_kvrocks = b"kvrocks_version" in facts
        if facts.get(b"mode") == b"cluster" or facts.get(b"cluster_enabled") == b"1":
            return True
        if facts.get(b"role") in (b"slave", b"replica") and facts.get(b"master_link_status") != b"up":
            raise DynafastError(
                f"{server.place} is a replica that is not in sync, so it may lack keys. Wait until it is, or import"
                " from its primary. If the primary is lost, promote the replica with REPLICAOF NO ONE"
                if isinstance(info, bytes)
                else f"{server.place} is a replica, and without INFO nothing shows that it is in sync. Give the user"
                " the right +info, or import from the primary"
            )
        return False

    def _databases(self, options: dict[str, Any]) -> dict[int, int]:
        """Return the databases of a server that are to be read and may have keys, with about how many."""
        counts, only = {}, options.get("db")
        with Server(options) as server:
            if only is None and server.pipeline([("SELECT", 2**31 - 1)]) == [b"OK"]:
                only = 0  # Kvrocks accepts any number, and has one database
            for number in range(DATABASES_MAX) if only is None else [only]:
                try:
                    if number:  # a new connection is in database 0, and its user may lack the right to select
                        server.ask("SELECT", number, remedy="name a database in the URL, such as /0, that it allows")
                except DynafastError as error:
                    if only is None and _NO_SUCH_DATABASE.search(str(error)):
                        break
                    raise
                count, first = server.pipeline([("DBSIZE",), ("SCAN", 0, "COUNT", 1)])
                if first != [b"0", []]:
                    counts[number] = 0 if isinstance(count, ReplyError) else count
        return counts

    def _read(self, options: dict[str, Any], slots: set[int] | None = None) -> Iterator[RedisEntry | Skipped]:
        """Yield the keys of one server. The scan has its own connection: its cursor would not survive a restart."""
        count = KVROCKS_SCAN_COUNT if self._is_kvrocks else SCAN_COUNT
        for database in self._databases(options):
            with Server(options, database) as scan, Server(options, database) as server:
                reader, cursor, first = ValueReader(server, database), None, None
                while cursor != b"0":
                    cursor, names = scan.ask("SCAN", cursor or 0, "COUNT", count)
                    if self._is_kvrocks and names[:1] == first:  # it has begun again, and might never finish
                        raise DynafastError(
                            f"{scan.place} has lost the cursor among other scans: set its redis-cursor-compatible to no"
                        )
                    first = first or names[:1] or None
                    yield from reader.read(names if slots is None else [one for one in names if key_slot(one) in slots])

    def _owners(self) -> dict[int, _Node]:
        """Return the primary of each slot that is not moving. Only a node itself knows what it is giving away."""
        owners, moving = dict[int, _Node](), set[int]()
        for member in (fields for fields in _members(self._options) if fields[8:]):
            endpoint, _, name = member[1].partition(",")
            host, _, port = endpoint.partition("@")[0].rpartition(":")
            if self._options.get("connection_class") is SSLConnection:
                host = name.partition(",")[0] or host  # certificates have names
            node = _Node("" if "myself" in member[2] else host, int(port))
            try:
                own = next((fields for fields in _members(self._options_of(node)) if "myself" in fields[2]), member)
            except NotReachedError as error:
                raise NotReachedError(f"the Redis Cluster announces a primary that cannot be read: {error}") from error
            node = node._replace(id=own[0], epoch=own[6])
            for slots in own[8:]:
                first, _, last = slots.partition("-")
                if first.startswith("["):
                    moving.add(int(first[1:]))
                else:
                    owners |= dict.fromkeys(range(int(first), int(last or first) + 1), node)
        return {slot: node for slot, node in owners.items() if slot not in moving}

    def _options_of(self, node: _Node | None) -> dict[str, Any]:
        if node is None or not node.host:
            return self._options
        unix_only = ("path", "connection_class") if "path" in self._options else ()
        options = {name: value for name, value in self._options.items() if name not in unix_only}
        return options | {"host": node.host, "port": node.port}


def _members(options: dict[str, Any]) -> list[list[str]]:
    """Return the lines of CLUSTER NODES: id, address, flags, primary, two times, epoch, link state, and slots."""
    remedy = "to find all shards of a Redis Cluster, the user needs the right +cluster|nodes on each primary"
    with Server(options) as server:
        return [line.split() for line in server.ask("CLUSTER", "NODES", remedy=remedy).decode().splitlines()]
