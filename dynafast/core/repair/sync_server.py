"""Serves peers that compare, read or send records in bulk: for anti-entropy, transfers, drops and hinted handoff.

Rules that this file owns:

* What this node says of its records is on disk, since other nodes delete records or count seats on the strength of it.
  So responses about content (ROOTS, TREE, KEYS) and about merged records (MERGE, HINT) leave only after a sync that
  covers them.
* TREE, KEYS, PIECES, READ, OFFER and MERGE are refused (``no-seat``) for a partition that this node does not keep.
* A record that cannot be read is neither there nor absent: a response to READ has ``false`` for it.
* Frames with records carry a GC epoch. This node refuses a frame whose epoch is lower than its own (``stale-round``).
"""

from typing import Any

from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import MODE_NONE, MODE_PULLED, MODE_SEATED
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.admission import MESSAGE_BYTES_MAX
from dynafast.core.background.runner import Ops, RequestHandler
from dynafast.core.cluster.entries import is_node_id
from dynafast.core.gc.by_key import KeyCollection
from dynafast.core.repair.corrupt_records import CorruptionRepair
from dynafast.core.repair.offers import Offers, Verdict
from dynafast.core.repair.pieces import Range, pieces_response
from dynafast.core.repair.responses import ROOTS_MAX
from dynafast.errors import CorruptRecordError, HintsFullError, PeerProtocolError, RefusedError, StoreError
from dynafast.protocol import Op, is_uint

RESPONSE_KEYS_MAX = 1000  # in one response to KEYS
REQUEST_RECORDS_MAX = 256  # in one READ, OFFER, MERGE or HINT


class SyncServer(RequestHandler):
    """Handles ROOTS, TREE, KEYS, PIECES, READ, OFFER, MERGE and HINT."""

    def ops(self) -> Ops:
        """See `Component`."""
        return {
            Op.ROOTS: self._roots,
            Op.TREE: self._tree,
            Op.KEYS: self._keys,
            Op.PIECES: self._pieces,
            Op.READ: self._read,
            Op.OFFER: self._offer,
            Op.MERGE: self._merge,
            Op.HINT: self._hint,
        }

    def _roots(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """ROOTS [partitions] -> [[root or null, seats served as bits], ...]."""
        match fields:
            case [[*partitions]] if len(partitions) <= ROOTS_MAX and all(map(self._is_partition, partitions)):
                pass
            case _:
                raise PeerProtocolError(f"ROOTS must list at most {ROOTS_MAX} partitions")
        rows = [
            [self.cluster.replica.trees.root(partition), self.cluster.view.own[partition]] for partition in partitions
        ]
        self.runner.when_synced(lambda: connection.reply(id, rows))

    def _tree(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """TREE [partition, depth, first, count] -> hashes, or null while the tree is not ready."""
        if len(fields) != 4 or not all(map(is_uint, fields)) or not self._is_partition(fields[0]):
            raise PeerProtocolError("TREE must be [partition, depth, first, count]")
        self._check_kept(fields[0])
        try:
            hashes = self.cluster.replica.trees.level(*fields)
        except ValueError as error:
            raise PeerProtocolError(str(error)) from error
        self.runner.when_synced(lambda: connection.reply(id, hashes))

    def _keys(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """KEYS [partition, leaf or null, after or null, limit] -> [epoch, [[object key, digest], ...], done]."""
        match fields:
            case [partition, leaf, after, limit] if (
                self._is_partition(partition)
                and (leaf is None or (is_uint(leaf) and leaf < 256))
                and (after is None or isinstance(after, bytes))
                and is_uint(limit)
                and limit > 0
            ):
                pass
            case _:
                raise PeerProtocolError("KEYS must be [partition, leaf or null, after or null, limit]")
        self._check_kept(partition)
        replica = self.cluster.replica
        found, over = replica.trees.keys(partition, leaf, after or b"", min(limit, RESPONSE_KEYS_MAX))
        response = [replica.epoch, [list(item) for item in found], over]
        self.runner.when_synced(lambda: connection.reply(id, response))

    def _pieces(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """PIECES [partition, leaf, after or null, last or null, kept] -> [borders, sums] or null."""
        match fields:
            case [partition, leaf, None | bytes() as after, None | bytes() as last, bool(kept)] if (
                self._is_partition(partition) and is_uint(leaf) and leaf < 256
            ):
                pass
            case _:
                raise PeerProtocolError("PIECES must be [partition, leaf, after or null, last or null, kept]")
        self._check_kept(partition)
        response = pieces_response(self.cluster.replica.trees, partition, leaf, Range(after or b"", last), kept=kept)
        self.runner.when_synced(lambda: connection.reply(id, response))

    def _read(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """READ [partition, object keys, epoch] -> [epoch, [record, null or false, ...]].

        The response may cover only the first keys. If *epoch* is higher than this node's GC epoch, this node adopts it
        first, so that the asker may merge the records.
        """
        replica = self.cluster.replica
        match fields:
            case [partition, [*keys], epoch] if (
                self._is_partition(partition)
                and 0 < len(keys) <= REQUEST_RECORDS_MAX
                and all(self._is_key(partition, key) for key in keys)
                and is_uint(epoch)
            ):
                pass
            case _:
                raise PeerProtocolError("READ must be [partition, object keys, round]")
        self._check_kept(partition)
        if epoch > replica.epoch:
            self.cluster.follow_epoch(epoch)
            self.runner.after_sync(lambda: self._reply_later(connection, id, keys))
        else:
            connection.reply(id, self._records(keys))

    def _reply_later(self, connection: Connection, id: int, keys: list[bytes]) -> None:
        try:
            connection.reply(id, self._records(keys))
        except StoreError as error:  # this runs after a sync, where no caller turns the error into a response
            connection.fail(id, "store-error", str(error))

    def _records(self, keys: list[bytes]) -> list[object]:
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
        return [replica.epoch, records]

    def _offer(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """OFFER [partition, epoch, [[object key, digest], ...]] -> [verdict, ...]. It is refused if MERGE would be."""
        match fields:
            case [partition, epoch, [*items]] if (
                self._is_partition(partition)
                and is_uint(epoch)
                and len(items) <= REQUEST_RECORDS_MAX
                and all(isinstance(item, list) and len(item) == 2 for item in items)
                and all(self._is_key(partition, key) and is_uint(digest) for key, digest in items)
            ):
                pass
            case _:
                raise PeerProtocolError("OFFER must be [partition, round, [[object key, digest], ...]]")
        self._check_merge(partition, epoch)
        if self.cluster.store.refusal is not None:
            raise StoreError(self.cluster.store.refusal)
        verdicts = [int(self.runner.component(Offers).judge(connection, key, digest)) for key, digest in items]
        if Verdict.HAVE in verdicts:
            self.runner.when_synced(lambda: connection.reply(id, verdicts))
        else:
            connection.reply(id, verdicts)

    def _merge(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """MERGE [partition, epoch, [[object key, record], ...]] -> [digest of the result or null, ...].

        Null means that no seat keeps the record. A target that still pulls the partition merges the record, but does
        not yet count as a replica of it.
        """
        match fields:
            case [partition, epoch, [*items]] if self._is_partition(partition) and is_uint(epoch):
                records = [(key, record) for key, record in map(self._item, items)]
            case _:
                raise PeerProtocolError("MERGE must be [partition, round, [[object key, record], ...]]")
        if len(items) > REQUEST_RECORDS_MAX or not all(self._is_key(partition, key) for key, _ in records):
            raise PeerProtocolError(f"MERGE must carry at most {REQUEST_RECORDS_MAX} records, all of the partition")
        for key, _ in records:
            self.runner.component(Offers).arrived(key)
        self._check_merge(partition, epoch)
        mode = self.cluster.replica.mode(partition)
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
        self.runner.when_synced(lambda: connection.reply(id, merged))

    def _hint(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """HINT [epoch, [[target, object key, record], ...]] -> [digest of the result or null, ...].

        A leaving node hands its hints on: from now on this node keeps these records for their targets. Null means that
        it does not.
        """
        match fields:
            case [epoch, [*items]] if is_uint(epoch) and len(items) <= REQUEST_RECORDS_MAX:
                pass
            case _:
                raise PeerProtocolError(f"HINT must be [round, at most {REQUEST_RECORDS_MAX} items]")
        rows = []
        for item in items:
            match item:
                case [target, *rest] if is_node_id(target):
                    rows.append((target, *self._item(rest)))
                case _:
                    raise PeerProtocolError("HINT must carry [target, object key, record]")
        if self.runner.requests.draining:
            raise RefusedError("this node is shutting down and accepts no more hints", code="stopping")
        self._check_epoch(epoch)
        kept = [self._keep(target, key, record) for target, key, record in rows]
        self.runner.when_synced(lambda: connection.reply(id, kept))

    def _keep(self, target: bytes, key: bytes, record: Record) -> int | None:
        replica = self.cluster.replica
        try:
            if target != self.cluster.own.id:
                return replica.merge(key, record, target).digest()
            if replica.mode(self.cluster.partition_of(key)) == MODE_SEATED:
                return replica.merge(key, record).digest()
        except (CorruptRecordError, HintsFullError):
            pass
        return None

    # ---- what peers send, checked

    def _is_partition(self, number: object) -> bool:
        return is_uint(number) and number < self.cluster.facts.partitions

    def _is_key(self, partition: int, key: object) -> bool:
        return isinstance(key, bytes) and len(key) > 8 and self.cluster.partition_of(key) == partition

    def _item(self, item: object) -> tuple[bytes, Record]:
        match item:
            case [bytes(key), bytes(data)] if len(key) > 8:
                try:
                    return key, Record.decode(data)
                except ValueError as error:
                    raise PeerProtocolError(f"a record that cannot be read: {error}") from error
        raise PeerProtocolError("a record must be sent as [object key, record]")

    def _check_kept(self, partition: int) -> None:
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
