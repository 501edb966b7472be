"""A consumer's place in the change feed: a position in each member's log, and the logs that it has lost.

An acknowledged write is in the logs of `w` hosts, as the nodes report it: at most W, and at most a majority. So nothing
is missed while fewer hosts than that have lost a log. A loss is forgiven once all other logs are read to heads that
were fetched after it was learned. The log of a node that has left is not lost: a member keeps it until it is read.

*Turns* order these events without a clock: the consumer numbers its polls.
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from typing import Any
from zlib import crc32

from dynafast._ext.codec import dumps, loads
from dynafast.errors import BadCursorError, FeedGapError
from dynafast.protocol import LOG_START

FORMAT = 1
REMEDY = "read the feed again without a cursor, with existing=True (dynafast watch --existing)"


@dataclass(slots=True)
class Log:
    """What a consumer knows of one member's log.

    Attributes:
        host: the member's host.
        position: all entries up to here are delivered; None: the member has never responded.
        address, generation: where the member listens, according to that start of it; "": unknown.
        fresh: the last turn whose poll has returned a head that *position* has reached; 0: none.
        w: the write quorum that the member has reported last.
        keeper, end: once the node has left, the id of the member that serves its log, and the log's last position.
    """

    host: str
    position: bytes | None
    address: str = ""
    generation: int = 0
    fresh: int = 0
    w: int = 0
    keeper: bytes | None = None
    end: bytes | None = None

    def rewind_if_unread(self) -> None:
        """Read the whole log of a member that has never responded. It is lost only if its beginning is trimmed.

        No poll may be in flight: one without a position would return the head, as if all before had been read.
        """
        self.position = self.position or LOG_START


class Place:
    """The state behind a cursor.

    Attributes:
        logs: node id -> its log, for the members, and for the nodes that have left until their logs are read.
        departed: the ids of the other nodes that have left or were removed.
        losses: host -> the turn in which the loss of one of its logs was learned; until it is forgiven.
        w: the smallest write quorum under which undelivered writes may have been made.
        scan: the prefix and the cursor of the scan of existing data, until that ends.
        cursor: the last one that the consumer was given or has handed out; empty: none yet.
        knows_members: whether a node has listed the members since this object was made.
    """

    def __init__(self, cluster: bytes, w: int) -> None:
        self.cluster, self.w = cluster, w
        self.logs: dict[bytes, Log] = {}
        self.departed: set[bytes] = set()
        self.losses: dict[str, int] = {}
        self.scan: tuple[bytes, bytes | None] | None = None
        self.cursor = b""
        self.knows_members = False
        self._low_turn = 0  # the last in which a member has reported no more than `w`

    @property
    def is_new(self) -> bool:
        """Whether there is no cursor yet, so that no change is owed to anybody."""
        return not self.cursor

    def encode(self) -> bytes:
        """Return the cursor."""
        logs = [[id, log.host, log.position] for id, log in self.logs.items()]
        scan = self.scan and list(self.scan)
        data = dumps([FORMAT, self.cluster, self.w, logs, sorted(self.departed), sorted(self.losses), scan])
        return data + crc32(data).to_bytes(4, "big")

    @classmethod
    def decode(cls, cursor: bytes) -> Place:
        """Return the state in a cursor. Raises BadCursorError."""
        try:
            fields = loads(cursor[:-4]) if crc32(cursor[:-4]).to_bytes(4, "big") == cursor[-4:] else None
            match fields:
                case [1, bytes(cluster), int(w), [*logs], [*departed], [*losses], scan] if w > 0:
                    place = cls(cluster, w)
                    place.cursor = cursor
                    place.logs = {id: Log(host, position) for id, host, position in logs}
                    place.departed, place.losses = set(departed), dict.fromkeys(losses, 0)
                    place.scan = tuple(scan) if scan else None
                    if place._is_well_formed():
                        return place
        except TypeError, ValueError:
            pass
        raise BadCursorError(f"the cursor is corrupt, or is not one of the change feed: {REMEDY}")

    def _is_well_formed(self) -> bool:
        hosts = [*self.losses, *(log.host for log in self.logs.values())]
        positions = [log.position for log in self.logs.values() if log.position is not None]
        prefix, cursor = self.scan or (b"", None)
        return (
            all(isinstance(data, bytes) for data in (*self.logs, *self.departed, *positions, prefix, cursor or b""))
            and all(isinstance(host, str) for host in hosts)
            and all(len(position) == len(LOG_START) for position in positions)
        )

    def locate(self, addresses: Mapping[str, str]) -> bool:
        """Give each log the address of its node, by the id in hexadecimal. Return whether all have one now."""
        for id, log in self.logs.items():
            log.address = addresses.get(id.hex(), "")
        return all(log.address for log in self.logs.values())

    def learn(self, response: dict[str, Any], turn: int, *, new: bool) -> None:
        """Take in the members that a poll has listed. *new*: no cursor has been handed out yet."""
        self.knows_members = True
        kept = {id: (keeper, end) for id, keeper, end in response.get("kept", ())}
        ended = dict(response.get("ended", ()))
        for id, generation, host, address in response["members"]:
            if id in self.departed:
                continue
            if id in kept and not new:
                log = self.logs.setdefault(id, Log(host, LOG_START))
                keeper, log.end = kept[id]
                # The responding node may not know yet that the keeper has left too.
                if log.keeper is None or not self._has_left(keeper):
                    log.keeper = keeper
                continue
            if address is None:
                self.departed.add(id)
                known = self.logs.pop(id, None)
                is_read = known is not None and id in ended and known.position == ended[id]
                if not new and not is_read:
                    self.lose(host if known is None else known.host, turn)
                continue
            log = self.logs.setdefault(id, Log(host, None if new else LOG_START))
            if generation >= log.generation:
                log.host, log.address, log.generation = host, str(address), generation

    def pass_ended(self, response: dict[str, Any], turn: int) -> None:
        """Count as read the logs of members that no longer stand in for the primary region, if they are at their ends.

        So the feed does not wait for their region. The poll of *turn* vouches for that, unless it went to one of them.
        """
        ended = dict(response.get("ended", ()))
        if response["node"] in ended:
            return
        for id, end in ended.items():
            log = self.logs.get(id)
            if log is not None and (log.position == end or self.is_new):
                log.position = end
                log.fresh = max(log.fresh, turn)
                log.w = response["w"]

    def _has_left(self, id: bytes) -> bool:
        return id in self.departed or (id in self.logs and self.logs[id].keeper is not None)

    def address_of(self, log: Log) -> str:
        """Return where a log is served; "": unknown."""
        server = log if log.keeper is None else self.logs.get(log.keeper)
        return "" if server is None else server.address

    def close_finished(self) -> None:
        """Forget the logs of nodes that have left, once all their entries are delivered."""
        for id, log in list(self.logs.items()):
            if log.end is not None and log.position == log.end:
                del self.logs[id]
                self.departed.add(id)

    def report(self, log: Log, w: int, turn: int) -> None:
        """Take in the write quorum that a member has reported."""
        log.w = w
        if w <= self.w:
            self.w, self._low_turn = w, turn

    def lose(self, host: str, turn: int) -> None:
        """Note that entries of a log on *host* will never be read."""
        self.losses[host] = turn

    def check(self) -> None:
        """Raise FeedGapError if a write may be in lost logs alone. Otherwise forgive what can be forgiven."""
        if len(self.losses) >= self.w:
            hosts = sorted(self.losses)
            raise FeedGapError(
                f"changes may be missing, since the logs of {', '.join(hosts)} were trimmed, restarted or removed "
                f"before they were read: {REMEDY}",
                {"hosts": hosts},
            )
        fresh = min((log.fresh for log in self.logs.values()), default=0)
        self.losses = {host: turn for host, turn in self.losses.items() if turn >= fresh}
        if fresh > self._low_turn and not self.losses:
            self.w = min(log.w for log in self.logs.values())

    def has_caught_up(self, turn: int) -> bool:
        """Whether every write is delivered that was acknowledged before the end of *turn*."""
        return len(self.unread_hosts(turn) | self.losses.keys()) < self.w

    def obstacle(self) -> Hashable:
        """Return what has to move before the feed can catch up: the scan, and the logs that have reached no head."""
        return self.scan, frozenset((id, log.position) for id, log in self.logs.items() if not log.fresh)

    def unread_hosts(self, turn: int) -> set[str]:
        """Return the hosts with a log that has not been read to a head from after *turn*."""
        return {log.host for log in self.logs.values() if log.fresh <= turn}
