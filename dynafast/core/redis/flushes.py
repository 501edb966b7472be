"""Runs FLUSHDB and FLUSHALL. Each has a connection of its own without a socket, so it outlasts its client.

A client that has timed out often sends its flush again, perhaps to another node. Once that has its reply, the first one
must delete nothing that the client writes next. So each begins by *taking over* from the earlier ones at all nodes
(FLUSHING): those leave its databases to it as soon as their own clients are gone.
"""

from dataclasses import dataclass, field
from functools import partial
from typing import Any

from dynafast._ext.wire.connection import Connection
from dynafast._ext.wire.resp import RespConnection
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster.state import ClusterState
from dynafast.core.redis.listing import ask_page, read_page
from dynafast.core.redis.steps import ListKeys, Part, Plan, Steps, batches
from dynafast.core.redis.surveys import RESPONSE_MS
from dynafast.core.redis.table import Words
from dynafast.protocol import ATOMIC_PREFIX, messages

FLUSHES_MAX = 256
# Once the client is gone, nobody would hear of an error. So it is retried after a pause, for so long without progress.
PAUSE_NS = 1_000_000_000
PATIENCE_NS = 60_000_000_000
STOPPING = "-UNAVAILABLE this node is stopping: some keys were not deleted"


@dataclass(slots=True, eq=False)
class _Flush:
    """One FLUSHDB or FLUSHALL.

    Attributes:
        client: the connection that has asked for it.
        id: the id of the step in which the client waits.
        databases: what the stored keys of each database begin with that is still to be emptied, the present one first.
        prefix: that of the client's token; None if it has none.
        position: on the ring, below which the present database was emptied.
        progressed_ns: when it began, or last finished a page.
        is_announced: whether it has taken over from the earlier flushes. Only then can a later one take over from it,
            so two never leave their work to each other.
        taken_over: the databases that later flushes empty too.
        attempt: the connection that is doing the work, if any.
        retry_ns: when to begin the next attempt; None if none is planned.
    """

    client: RespConnection
    id: int
    databases: list[bytes]
    prefix: bytes | None
    progressed_ns: int
    position: int = 0
    is_announced: bool = False
    taken_over: set[bytes] = field(default_factory=set)
    attempt: RespConnection | None = None
    retry_ns: int | None = None


class Flushes(BackgroundTask):
    """Runs FLUSHDB and FLUSHALL at one node. It is the node of their own connections, as `Redis` is that of others."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._flushes: list[_Flush] = []

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Flushing.served_by(self._hear)

    def begin(self, client: RespConnection, id: int, databases: list[bytes]) -> None:
        """Begin to empty *databases*. The reply is the response to the step *id* of the *client*."""
        if len(self._flushes) >= FLUSHES_MAX:
            client.continue_command(id, "-OVERLOADED too many flushes are in progress: nothing was done")
            return
        flush = _Flush(client, id, list(databases), client.prefix, self.runner.now_ns)
        self._flushes.append(flush)
        notice = messages.Flushing(databases, flush.prefix)
        self._take_over(notice)
        # A node of release 0.6.0 ends these commands with their connection.
        peers = [peer for peer in self.cluster.linked_peers() if peer.is_current and not peer.suspected]
        self.runner.ask_all(dict.fromkeys(peers, notice), RESPONSE_MS, partial(self._announced, flush))

    def forget(self, client: RespConnection) -> None:
        """The connection of a client has ended."""
        for flush in [flush for flush in self._flushes if flush.client is client]:
            self._hand_over(flush)

    def tick(self, now_ns: int) -> None:
        """See `BackgroundTask`."""
        for flush in list(self._flushes):
            if self.runner.requests.draining:
                self._abort(flush)
                self._end(flush, STOPPING)
            elif flush.retry_ns is not None and self.is_time(flush.retry_ns):
                self._attempt(flush)
            elif flush.attempt is not None:
                # No shell serves this connection. Its reads of large values wait for memory until it is resumed.
                flush.attempt.resume()
                self.tick_by(now_ns)

    # ---- taking over

    def _hear(self, connection: Connection, id: int, notice: messages.Flushing) -> None:
        self._take_over(notice)
        notice.reply(connection, id, None)

    def _take_over(self, later: messages.Flushing) -> None:
        for flush in list(self._flushes):
            is_covered = later.prefix is None or (flush.prefix is not None and flush.prefix.startswith(later.prefix))
            if flush.is_announced and is_covered:
                flush.taken_over.update(set(flush.databases).intersection(later.databases))
                self._hand_over(flush)

    def _hand_over(self, flush: _Flush) -> None:
        """Leave to later flushes what they have taken over, unless a client still waits for this one's reply."""
        if not (flush.client.lost and flush.taken_over):
            return
        present = flush.databases[0]
        flush.databases = [database for database in flush.databases if database not in flush.taken_over]
        if present in flush.taken_over:
            self._abort(flush)
            flush.position = 0
            if flush.databases:
                self._attempt(flush)
            else:
                self._end(flush, "OK")

    # ---- the work

    def _announced(self, flush: _Flush, _responses: object) -> None:
        if flush in self._flushes:
            flush.is_announced = True
            self._attempt(flush)

    def _attempt(self, flush: _Flush) -> None:
        flush.retry_ns = None
        # This class lacks the methods for other commands and for bad input, which this connection never gets.
        attempt = RespConnection(self.runner.requests, self, self.runner.random64())  # type: ignore[arg-type]
        flush.attempt = attempt
        attempt.session = flush
        attempt.prefix = flush.prefix
        # The deletes are ordered after the client's earlier writes.
        attempt.time = flush.client.time
        attempt.feed(b"FLUSH\r\n")
        self.tick_by(self.runner.now_ns)

    def _steps(self, flush: _Flush) -> Steps:
        while flush.databases:
            database = flush.databases[0]
            keys, position = yield ListKeys(database, flush.position)
            for batch in batches(keys):
                yield [_deletion(key, atomic=bool(database)) for key in batch]
            flush.position = position
            flush.progressed_ns = self.runner.now_ns
            if position == 0:
                del flush.databases[0]
        return "OK"

    def _abort(self, flush: _Flush) -> None:
        if flush.attempt is not None:
            flush.attempt.drop()
            flush.attempt = None

    def _end(self, flush: _Flush, reply: str) -> None:
        self._flushes.remove(flush)
        if flush.client.lost and reply != "OK":
            self.runner.trace("flush.unfinished", client=flush.client.origin.address, error=reply.removeprefix("-"))
        flush.client.continue_command(flush.id, reply)

    # ---- what the connection of an attempt calls: see `dynafast.core.redis.service.Redis`

    def authorize(self, connection: RespConnection, words: Words) -> None:
        """The client's rights were checked, and a scan lists only the keys of its token."""

    def plan(self, connection: RespConnection, _words: Words) -> Plan:
        """Begin the connection's only command."""
        return Plan(self._steps(connection.session))

    def step(self, connection: RespConnection, id: int, step: ListKeys) -> None:
        """List the next keys."""
        ask_page(self.cluster, self.runner, connection, id, step)

    def listed(self, response: dict[str, Any]) -> tuple[Words, int]:
        """See `read_page`."""
        return read_page(self.cluster, response)

    def ended(self, connection: RespConnection, _id: int, error: bytes | None) -> None:
        """Tell the client the outcome of an attempt. If it has failed and the client is gone, plan a retry."""
        flush: _Flush = connection.session
        connection.take()
        flush.attempt = None
        # The client's later writes are ordered after the deletes.
        flush.client.time = max(flush.client.time, connection.time)
        if error is None:
            self._end(flush, "OK")
        elif flush.client.lost and self.runner.now_ns < flush.progressed_ns + PATIENCE_NS:
            flush.retry_ns = self.runner.now_ns + PAUSE_NS
            self.tick_by(flush.retry_ns)
        else:
            self._end(flush, error.decode().rstrip())

    def dropped(self, connection: Connection) -> None:
        """An attempt was aborted."""


def _deletion(key: bytes, *, atomic: bool) -> Part:
    if atomic:
        return Part(key.removeprefix(ATOMIC_PREFIX), [[b"DEL"]], reads=False, atomic=True)
    # Unlike DEL, this also deletes a key whose newest version has expired, which may hide older ones.
    return Part(key, [[b"SET", b"", b"PXAT", b"1"]], reads=False, atomic=False)
