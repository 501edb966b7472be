"""Repairs corrupt records: replaces a record that cannot be read with the copies of the other seats.

A corrupt record counts as no response, and never as "not found": it may have been the second copy of an acknowledged
write. So this node replaces it only once *every* other seat of its partition has responded. The merge of their copies
takes its place, since no quorum of them could return more. If no other seat has the record, not even a corrupt copy,
this node forgets it.

If the copy of another seat is missing too, because it is corrupt or the seat has no owner, the remaining seats may all
lack an acknowledged write. Then this node also asks all members for copies that they still keep without a seat. If no
copy is intact, the record stays corrupt until a peer offers one, which is then taken as it is.

If not even the keys of a range can be read, `dynafast.core.repair.corrupt_files` gives the partition up.

What this node has promised and accepted for an atomic key is lost with its record. So it first begins a new GC epoch,
and each other seat adopts that epoch before its copy is compared. After that, no agreement can count the earlier votes.
"""

from collections.abc import Generator
from contextlib import suppress
from functools import partial
from typing import Any

from dynafast._ext.data.atomic import is_atomic_key
from dynafast._ext.data.record import Record
from dynafast._ext.request.view import Peer
from dynafast.core.background.conversation import Ask, Conversation, Conversations, Step
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.core.gc.barrier import Barriers
from dynafast.core.repair.responses import records_of
from dynafast.errors import CorruptRecordError, DynafastError, RefusedError
from dynafast.protocol import messages
from dynafast.storage.interface import Family

LOOK_NS = 200_000_000
RETRY_NS = 1_000_000_000
CONVERSATIONS_MAX = 4
LOST_MAX = 100_000
NOBODY = bytes(messages.NODE_ID_SIZE)  # the id of no member. A seat that is given to it may be claimed back


class CorruptionRepair(BackgroundTask):
    """Replaces the corrupt records of this node."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._conversations = Conversations(runner, CONVERSATIONS_MAX)
        self._queue: list[bytes] = []  # object keys of corrupt records, the next one last
        self._lost: set[bytes] = set()  # keys of which no seat has an intact copy
        self._told: set[int] = set()  # partitions that were given up, and whose other seats have adopted the new epoch
        self._telling: set[int] = set()  # those whose other seats are being asked to adopt it
        self._healing = 0  # comparisons in flight
        self._next_ns = 0
        self._retry_ns = 0

    def tick(self, now_ns: int) -> None:
        """Start the repairs that are due. Costs next to nothing while no record is corrupt."""
        replica = self.cluster.replica
        self._conversations.tick()
        if self._lost:
            self._lost &= replica.corrupt_keys  # a repaired one may be corrupt again, and have intact copies by then
        if not (replica.corrupt_keys or self.cluster.given) or not self.is_time(self._next_ns):
            return
        self._next_ns = now_ns + LOOK_NS
        if not self._queue and not self._healing and now_ns >= self._retry_ns:
            self._queue = sorted(replica.corrupt_keys, reverse=True)
            self._retry_ns = now_ns + RETRY_NS
        while self._queue and not self._conversations.full and not self._would_void_others(self._queue[-1]):
            self._heal(self._queue.pop())
        given_up = self._given_up()
        self._told &= given_up
        for partition in sorted(given_up - self._told - self._telling):
            if not self._conversations.full:
                self._telling.add(partition)
                self._conversations.start(self._tell_epoch(partition), partial(self._has_told, partition))

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        return {"damaged": len(self.cluster.replica.corrupt_keys)}

    def heals(self, partition: int) -> bool:
        """Whether this node must wait before it takes a seat of *partition*, since votes that it lost may still count.

        That is so while it has corrupt records there that the other seats' copies may still replace. It is also so if
        it has given the partition up, and the other seats have not adopted the new GC epoch yet.
        """
        corrupt = self.cluster.replica.corrupt_keys
        if partition in self._given_up() - self._told:
            return True
        return bool(corrupt) and any(self.cluster.partition_of(key) == partition for key in corrupt - self._lost)

    def offer(self, object_key: bytes, record: Record) -> bool:
        """Replace a corrupt record with that of a peer, if no seat has an intact copy; return whether it was replaced.

        If not, this node soon compares the copies of the seats again, and the peer offers its record again later.
        """
        if object_key not in self._lost:
            self._retry_ns = 0
            return False
        self._lost.discard(object_key)
        self.cluster.replica.restore(object_key, record)
        self.runner.component(Barriers).healed += 1
        return True

    def _would_void_others(self, object_key: bytes) -> bool:
        """Whether the repair of a key must wait for the comparisons in flight.

        That of an atomic key begins a GC epoch, which voids the responses that they wait for. A key that cannot be
        repaired would do so in every pass, and keep the keys before it corrupt too.
        """
        return self._healing > 0 and is_atomic_key(object_key)

    def _heal(self, object_key: bytes) -> None:
        def done(error: DynafastError | None) -> None:
            self._healing -= 1
            if error is not None:
                self.runner.trace("record.damaged", key=object_key[8:72], error=str(error))

        self._healing += 1
        self._conversations.start(self._compare(object_key), done)

    def _compare(self, object_key: bytes) -> Conversation:
        """Ask every other seat for its copy of a record, and replace the corrupt one with the merge of them."""
        replica = self.cluster.replica
        partition = self.cluster.partition_of(object_key)
        if object_key not in replica.corrupt_keys:
            return
        if not replica.mode(partition) and not self._is_hinted(object_key):
            replica.forget(object_key)  # a leftover, which counts for nothing
            return
        if is_atomic_key(object_key):
            self.begin_epoch()
        found, intact, responded = Record(), 0, False
        scope, others = self.cluster.sources_of_repair(partition)
        unseen = scope & ~self.cluster.view.own[partition]
        corrupt_too = 0
        for peer in others:
            record = yield from self._copy_at(peer, partition, object_key)
            # The seats are asked for after the record, so that the record counts for them.
            [(_, seats)] = yield from Ask(peer, messages.Roots([partition]))
            unseen &= ~seats
            if record is None:
                corrupt_too += 1
                continue
            intact += bool(record.context)
            responded = True
            found = found.merge(record)
        lost = sum(1 << seat for seat in self.cluster.seats.lost.get(partition, {}))  # the seats of removed nodes
        # A seat that was given to this node cannot respond either: it is taken only once the record is repaired.
        silent = unseen & ~lost & ~self._seats_coming(partition)
        if silent:
            raise DynafastError(f"no response for {silent.bit_count()} of {scope.bit_count()} seats")
        if unseen or corrupt_too or not responded:
            found = found.merge((yield from self._left_over(partition, object_key)))
        if object_key not in replica.corrupt_keys:
            return  # replaced, or dropped with its partition, meanwhile
        with suppress(CorruptRecordError):  # a bad sector may be readable again, and hold the only copy of a write
            found = found.merge(replica.read(object_key) or Record())
        # If the other seats all have nothing, then no quorum ever acknowledged the record, or GC has deleted it.
        if not found.context and (corrupt_too or not responded):
            if len(self._lost) < LOST_MAX:
                self._lost.add(object_key)
            raise DynafastError("no seat has an intact copy")
        if found.context:
            replica.restore(object_key, found)
        else:
            replica.forget(object_key)
        self.runner.component(Barriers).healed += 1
        self.runner.trace("record.healed", key=object_key[8:72], copies=intact, damaged_too=corrupt_too)

    def _copy_at(self, peer: Peer, partition: int, object_key: bytes) -> Generator[Step, Any, Record | None]:
        """Return a peer's copy of a record: an empty record if it has none, and None if its copy is corrupt too.

        The peer first adopts this node's GC epoch.

        Raises:
            DynafastError: the peer cannot be asked now, or has not reached that epoch yet.
        """
        if not peer.usable:
            raise DynafastError(f"waiting for {peer.name}")
        replica = self.cluster.replica
        response = yield from Ask(peer, messages.Read(partition, [object_key], replica.epoch))
        number, [(_, record)] = records_of(response, [object_key])
        if number < replica.epoch:
            raise DynafastError(f"waiting for {peer.name}, which has not reached GC epoch {replica.epoch}")
        return record

    def _seats_coming(self, partition: int) -> int:
        """Return the seats of a partition that were given to this node, and which it has not taken yet, as bits."""
        moving = self.cluster.seats.moving.get(partition, {})
        return sum(1 << seat for seat, owner in moving.items() if owner.node == self.cluster.own.id)

    def _left_over(self, partition: int, object_key: bytes) -> Generator[Step, Any, Record]:
        """Return the merge of the copies that members without a seat still keep.

        A node that gave its seat away keeps its records until it drops the partition.
        """
        cluster = self.cluster
        found = Record()
        holders = cluster.seats.holders(partition)
        for entry in cluster.membership.members():
            if entry.id == cluster.own.id or entry.id in holders:
                continue
            try:
                record = yield from self._copy_at(cluster.peers[entry.id], partition, object_key)
            except RefusedError as refusal:
                if refusal.code != "no-seat":
                    raise
                continue  # it keeps nothing of the partition
            found = found if record is None else found.merge(record)
        return found

    def _given_up(self) -> set[int]:
        """Return the partitions of which this node has given seats to nobody."""
        given = self.cluster.given
        return {p for p, gifts in given.items() if any(owner == NOBODY for owner, _ in gifts.values())}

    def _tell_epoch(self, partition: int) -> Conversation:
        """Have the other seats of a partition adopt the GC epoch that began when this node gave it up."""
        position = -(-(partition << 64) // self.cluster.facts.partitions)
        key = position.to_bytes(8, "big") + b"-"  # any key of the partition will do
        for peer, _ in self.cluster.view.seats(partition):
            if not peer.me:
                yield from self._copy_at(peer, partition, key)

    def _has_told(self, partition: int, error: DynafastError | None) -> None:
        self._telling.discard(partition)
        if error is None:
            self._told.add(partition)

    def begin_epoch(self) -> None:
        """Begin a new GC epoch, because this node has forgotten what it promised and accepted for some atomic keys.

        The other seats adopt the epoch before they respond, and then accept nothing that carries an older one.
        """
        replica = self.cluster.replica
        replica.raise_epoch(max(replica.epoch + 1, self.runner.requests.time))

    def _is_hinted(self, object_key: bytes) -> bool:
        return any(
            self.cluster.store.read(Family.HINTS, target + object_key) is not None
            for target in sorted(self.cluster.replica.hints.pending)
        )
