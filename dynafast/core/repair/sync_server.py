"""Serves peers that compare, read or send records in bulk: for anti-entropy, transfers, drops and hinted handoff.

Rules that this file owns:

* What this node says of its records is on disk, since other nodes delete records or count seats on the strength of it.
  So responses about content (ROOTS, TREE, KEYS) and about merged records (MERGE, HINT) leave only after a sync that
  covers them.
* TREE, KEYS, PIECES, READ, OFFER and MERGE are refused (``no-seat``) for a partition that this node does not keep.
* A record that cannot be read is neither there nor absent: a response to READ has ``false`` for it.
* Frames with records carry a GC epoch. This node refuses a frame whose epoch is lower than its own (``stale-round``).
"""

from collections.abc import Iterable

from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import MODE_NONE, MODE_PULLED, MODE_SEATED
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.admission import MESSAGE_BYTES_MAX
from dynafast.core.background.runner import Ops, RequestHandler
from dynafast.core.gc.by_key import KeyCollection
from dynafast.core.membership.introduction import UNKNOWN, Introduction
from dynafast.core.repair.corrupt_records import CorruptionRepair
from dynafast.core.repair.offers import Offers, Verdict
from dynafast.core.repair.pieces import Range, pieces_response
from dynafast.core.repair.responses import decoded
from dynafast.errors import CorruptRecordError, HintsFullError, PeerProtocolError, RefusedError, StoreError
from dynafast.protocol import messages

RESPONSE_KEYS_MAX = 1000  # in one response to KEYS


class SyncServer(RequestHandler):
    """Handles ROOTS, TREE, KEYS, PIECES, READ, OFFER, MERGE and HINT."""

    def ops(self) -> Ops:
        """See `Component`."""
        return (
            messages.Roots.served_by(self._roots)
            | messages.Tree.served_by(self._tree)
            | messages.Keys.served_by(self._keys)
            | messages.Pieces.served_by(self._pieces)
            | messages.Read.served_by(self._read)
            | messages.Offer.served_by(self._offer)
            | messages.Merge.served_by(self._merge)
            | messages.Hint.served_by(self._hint)
        )

    def _roots(self, connection: Connection, id: int, request: messages.Roots) -> None:
        self.cluster.check_partition(max(request.partitions, default=0))
        trees = self.cluster.replica.trees
        roots = [(trees.root(partition), self.cluster.view.own[partition]) for partition in request.partitions]
        self.runner.when_synced(lambda: request.reply(connection, id, roots))

    def _tree(self, connection: Connection, id: int, request: messages.Tree) -> None:
        self._check_kept(request.partition)
        try:
            hashes = self.cluster.replica.trees.level(request.partition, request.depth, request.first, request.count)
        except ValueError as error:
            raise PeerProtocolError(str(error)) from error
        self.runner.when_synced(lambda: request.reply(connection, id, hashes))

    def _keys(self, connection: Connection, id: int, request: messages.Keys) -> None:
        self._check_kept(request.partition)
        replica = self.cluster.replica
        limit = min(request.limit, RESPONSE_KEYS_MAX)
        found, over = replica.trees.keys(request.partition, request.leaf, request.after or b"", limit)
        response = replica.epoch, found, over
        self.runner.when_synced(lambda: request.reply(connection, id, response))

    def _pieces(self, connection: Connection, id: int, request: messages.Pieces) -> None:
        self._check_kept(request.partition)
        keys = Range(request.after or b"", request.last)
        response = pieces_response(self.cluster.replica.trees, request.partition, request.leaf, keys, kept=request.kept)
        self.runner.when_synced(lambda: request.reply(connection, id, response))

    def _read(self, connection: Connection, id: int, request: messages.Read) -> None:
        """Respond with records. This node first adopts a higher GC epoch, so that the asker may merge them."""
        self._check_keys(request.partition, request.keys)
        self._check_kept(request.partition)
        if request.epoch > self.cluster.replica.epoch:
            self.cluster.follow_epoch(request.epoch)
            self.runner.after_sync(lambda: self._reply_later(connection, id, request))
        else:
            request.reply(connection, id, self._records(request.keys))

    def _reply_later(self, connection: Connection, id: int, request: messages.Read) -> None:
        try:
            request.reply(connection, id, self._records(request.keys))
        except StoreError as error:  # this runs after a sync, where no caller turns the error into a response
            connection.fail(id, "store-error", str(error))

    def _records(self, keys: list[bytes]) -> messages.ReadResponse:
        replica = self.cluster.replica
        records: list[bytes | bool | None] = []
        size = 0
        for key in keys:
            try:
                record = replica.read(key)
            except CorruptRecordError:
                records.append(False)
                continue
            data = None if record is None else record.encode()
            if data is not None and records and size + len(data) > MESSAGE_BYTES_MAX:
                break
            records.append(data)
            size += len(data or b"")
        return replica.epoch, records

    def _offer(self, connection: Connection, id: int, request: messages.Offer) -> None:
        """Judge an offer. It is refused if a MERGE would be."""
        self._check_keys(request.partition, (key for key, _ in request.digests))
        self._check_merge(request.partition, request.epoch)
        if self.cluster.store.refusal is not None:
            raise StoreError(self.cluster.store.refusal)
        verdicts = [
            int(self.runner.component(Offers).judge(connection, key, digest)) for key, digest in request.digests
        ]
        if Verdict.HAVE in verdicts:
            self.runner.when_synced(lambda: request.reply(connection, id, verdicts))
        else:
            request.reply(connection, id, verdicts)

    def _merge(self, connection: Connection, id: int, request: messages.Merge) -> None:
        """Merge records. A target that still pulls the partition does so too, but does not yet count as a replica."""
        self._check_keys(request.partition, (key for key, _ in request.records))
        records = [(key, decoded(data)) for key, data in request.records]
        for key, _ in records:
            self.runner.component(Offers).arrived(key)
        self._check_merge(request.partition, request.epoch)
        mode = self.cluster.replica.mode(request.partition)
        merged: list[int | None] = []
        for key, record in records:
            try:
                if self.runner.component(KeyCollection).reaped(connection.peer, key, record):
                    digest = record.digest()
                else:
                    digest = self.cluster.replica.merge(key, record).digest()
            except CorruptRecordError:
                merged.append(record.digest() if self.runner.component(CorruptionRepair).offer(key, record) else None)
            else:
                merged.append(digest if mode == MODE_SEATED else None)
        self.runner.when_synced(lambda: request.reply(connection, id, merged))

    def _hint(self, connection: Connection, id: int, request: messages.Hint) -> None:
        """Take over the hints of a leaving node: from now on this node keeps these records for their targets."""
        rows = [(target, key, decoded(data)) for target, key, data in request.hints]
        if self.runner.requests.draining:
            raise RefusedError("this node is shutting down and accepts no more hints", code="stopping")
        if not self.runner.component(Introduction).is_done:
            raise RefusedError(UNKNOWN, code="change-in-progress")
        self._check_epoch(request.epoch)
        kept = [self._keep(target, key, record) for target, key, record in rows]
        self.runner.when_synced(lambda: request.reply(connection, id, kept))

    def _keep(self, target: bytes, key: bytes, record: Record) -> int | None:
        replica = self.cluster.replica
        try:
            if target != self.cluster.own.id:
                return replica.merge(key, record, target).digest()
            if replica.mode(self.cluster.partition_of(key)) == MODE_SEATED:
                return replica.merge(key, record).digest()
        except CorruptRecordError, HintsFullError:
            pass
        return None

    # ---- what peers send, checked

    def _check_keys(self, partition: int, keys: Iterable[bytes]) -> None:
        self.cluster.check_partition(partition)
        if any(self.cluster.partition_of(key) != partition for key in keys):
            raise PeerProtocolError("the keys must all belong to the partition")

    def _check_kept(self, partition: int) -> None:
        self.cluster.check_partition(partition)
        if self.cluster.replica.mode(partition) == MODE_NONE:
            raise RefusedError("this node does not store the partition", code="no-seat")

    def _check_merge(self, partition: int, epoch: int) -> None:
        self._check_epoch(epoch)
        if self.cluster.replica.mode(partition) not in (MODE_SEATED, MODE_PULLED):
            raise RefusedError("this node serves no seat of the partition", code="no-seat")

    def _check_epoch(self, number: int) -> None:
        ours = self.cluster.replica.epoch
        if number < ours:
            raise RefusedError(
                f"records of GC epoch {number}, but this node is at epoch {ours}", {"round": ours}, code="stale-round"
            )
