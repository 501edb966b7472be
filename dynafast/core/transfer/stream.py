"""Streams the first copy of a partition: its stored records in key order, in large pages, without listing or lookups.

The receiver asks for one page after the other, and streams several partitions at once. Both sides work on a page in
short pieces that `Admission` throttles. A stream need not be complete: Merkle trees are compared before a seat moves.

Rules that this file owns:

* A page carries the GC epoch in which the donor began to read it. The receiver checks that before every slice, since
  a later epoch may have collected the tombstones of the page's values.
* The receiver adopts that epoch. It may have joined during a barrier, and the page may lack the tombstones of that one.
* Neither side works on a partition that it has stopped keeping.
* A page leaves the donor after a sync that covers it.
* The cursor is written after the records below it.
"""

from collections.abc import Callable
from contextlib import nullcontext
from functools import partial

from dynafast._ext.data.pages import PageMerger, PageReader
from dynafast._ext.data.replica import MODE_NONE
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.conversation import Ask, Conversation, Rest, Sleep
from dynafast.core.background.runner import BackgroundTask, Ops, RequestHandler
from dynafast.core.cluster.state import ClusterState
from dynafast.core.feed.log import unlogged
from dynafast.core.feed.sources import is_source
from dynafast.core.repair.sync import TRIES_MAX, Passed
from dynafast.errors import NotReachedError, PeerProtocolError, RefusedError
from dynafast.protocol import messages
from dynafast.storage.interface import partition_range

PAGE_BYTES = 256 * 1024  # a page ends with the read that reaches this size,
PAGE_READS = 4  # or after this many reads of `BackgroundRunner.build_count` records
READ_MAX = 256  # records in one piece
MERGE_MAX = 128  # likewise; merging a record takes about twice as long as reading it
THROTTLED_NS = 250_000_000  # between two slices while compaction is behind


class StreamServer(RequestHandler):
    """The donor's side: handles STREAM."""

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Stream.served_by(self._stream)

    def _stream(self, connection: Connection, id: int, request: messages.Stream) -> None:
        """Read a page. This node first adopts a higher GC epoch, as for READ."""
        cluster = self.cluster
        partition = request.partition
        after = request.after
        cluster.check_partition(partition)
        start, end = partition_range(partition, cluster.facts.partitions)
        if after and not start <= after < end:
            raise PeerProtocolError("the cursor of STREAM must be empty, or a key of the partition")
        reader = PageReader(cluster.replica, partition, after + b"\0" if after else start, end)

        def begin() -> None:
            read = partial(self._read, connection, id, partition, reader, cluster.replica.epoch)
            self.runner.respond_later(connection, id, read)

        if request.epoch > cluster.replica.epoch:
            cluster.follow_epoch(request.epoch)
            self.runner.after_sync(begin)
        else:
            begin()

    def _read(self, connection: Connection, id: int, partition: int, reader: PageReader, epoch: int) -> None:
        runner = self.runner
        if self.cluster.replica.mode(partition) == MODE_NONE:
            raise RefusedError("this node has no data for the partition", code="no-seat")
        reader.read(min(runner.admission.piece_size(runner.build_count), READ_MAX))
        if not reader.over and reader.size < PAGE_BYTES and reader.count < PAGE_READS * runner.build_count:
            runner.respond_later(connection, id, partial(self._read, connection, id, partition, reader, epoch))
            return
        runner.streamed.add(reader.size, runner.now_ns)
        response = messages.Streamed(epoch, reader.take(), reader.last, reader.over, reader.corrupt)
        runner.when_synced(partial(connection.reply, id, response))


def stream(
    task: BackgroundTask, peer: Peer, partition: int, after: bytes, passed: Passed, save: Callable[[bytes], None]
) -> Conversation:
    """Merge all records of a partition above the key *after* from *peer*; call ``save(cursor)`` after each page.

    Raises:
        DynafastError: the peer did not respond or refused, or this node's store refused.
    """
    cluster, runner = task.cluster, task.runner
    replica = cluster.replica
    stale = 0
    while stale < TRIES_MAX:
        response = yield from Ask(peer, messages.Stream(partition, after, replica.epoch))
        epoch, page, last, over, corrupt = _page_of(task, response, partition, after)
        cluster.follow_epoch(epoch)
        runner.streamed.add(len(page), runner.now_ns)
        link, merger = peer.link, PageMerger(replica, partition, after, page)
        while not merger.over:
            yield Sleep(THROTTLED_NS) if cluster.store.throttled else Rest()
            if peer.link is not link:  # what an earlier incarnation of a node has sent counts for nothing
                raise NotReachedError(f"the connection to {peer.name} was closed")
            if replica.mode(partition) == MODE_NONE:
                raise RefusedError("this node no longer needs the partition", code="no-seat")
            if epoch < replica.epoch:
                break
            with nullcontext() if _brings_news(cluster, peer) else unlogged(replica):
                merger.merge(max(1, min(runner.admission.piece_size(runner.build_count // 2), MERGE_MAX)))
        for key in (*corrupt, *merger.corrupt):  # comparing replicas repairs them
            runner.trace("transfer.skipped", key=key[:72], source=peer.name)
        passed.merged += merger.merged
        passed.size += len(page) if merger.over else 0
        stale = 0 if merger.over or merger.merged else stale + 1
        if merger.over and over:
            return
        after = last if merger.over else merger.after
        if after:
            passed.share = share_below(after, cluster.facts.partitions)
            save(after)
    raise RefusedError(f"{peer.name} streams records of an earlier GC epoch", code="stale-round")


def _brings_news(cluster: ClusterState, donor: Peer) -> bool:
    """Whether a stream may have writes that the feed's logs lack. If it were logged, consumers would read it all."""
    return is_source(cluster.own, cluster.facts) and not is_source(cluster.membership.entries[donor.id], cluster.facts)


def share_below(cursor: bytes, partitions: int) -> float:
    """Return the part of its partition's key space that lies below *cursor*, 0 to 1."""
    return int.from_bytes(cursor[:8], "big") * partitions % 2**64 / 2**64


def _page_of(task: BackgroundTask, response: messages.Streamed, partition: int, after: bytes) -> messages.Streamed:
    if response.is_over or (response.last > after and task.cluster.partition_of(response.last) == partition):
        return response
    raise PeerProtocolError("a response to STREAM must end at a key of the partition above the cursor")
