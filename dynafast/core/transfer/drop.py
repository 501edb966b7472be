"""Drops partitions: deletes those that this node should not keep any more, once all their seats have the records.

Waiting until all replicas are equal would not do: under load they hardly ever are. Instead, this node drops a partition
when three things are true:

* The nodes that serve its seats have each merged and synced every record that this node has of it.
* Together they serve all N seats.
* Nothing was written to the partition here since.

A seat that moves takes its content along (`TransferReceiver`), so every later owner has these records too. That is why
the nodes need not all have them at the same moment.

One batch deletes the records and writes a new version of this node's entry. Records that are kept as hints survive: the
same batch writes them again. Every member must learn that version, so one batch takes a group of partitions,
whoever owns them.
"""

from collections.abc import Generator
from typing import Any

from dynafast._ext.data.replica import MODE_GIVEN, MODE_NONE, MODE_PULLED
from dynafast._ext.request.view import Peer
from dynafast.core.background.conversation import Ask, Conversation, Conversations, Rest, Step
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.core.gc.epochs import follow_refusal
from dynafast.core.repair.sync import push
from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.errors import DynafastError, InvariantViolation, StoreError
from dynafast.protocol import messages
from dynafast.protocol.backoff import Backoff
from dynafast.storage.interface import Batch

LOOK_NS = 100_000_000
RETRY_NS = Backoff(200_000_000, 5_000_000_000)
CONVERSATIONS_MAX = 2
GROUPS_MAX = 8  # of partitions, that one tick looks at and one attempt takes
BATCH_OPS_MAX = 1_000  # in one write, which may drop many empty partitions


class Drop(BackgroundTask):
    """Drops the partitions that this node should not keep."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._due: dict[int, tuple[int, int]] = {}  # partition -> (when to try next, retries so far)
        self._busy: set[int] = set()
        self._conversations = Conversations(runner, CONVERSATIONS_MAX)
        self._next_ns = 0
        self._refused_epoch = 0  # a peer's GC epoch when it last refused this node's records; see `follow_refusal`
        self.changed(set(range(cluster.facts.partitions)))

    def changed(self, partitions: set[int]) -> None:
        """Note which of *partitions* this node should drop, and which it should keep after all."""
        for partition in sorted(partitions):
            if self._is_unwanted(partition):
                self._due.setdefault(partition, (0, 0))
            else:
                self._due.pop(partition, None)

    def tick(self, now_ns: int) -> None:
        """Begin an attempt to drop the partitions that are due."""
        self._conversations.tick()
        if not self._due or not self.is_time(self._next_ns) or self._conversations.full:
            return
        self._next_ns = now_ns + LOOK_NS
        taking = self.runner.component(TransferReceiver)
        due: dict[int, list[Peer]] = {}
        if later := [at_ns for at_ns, _ in self._due.values() if at_ns > now_ns]:
            self.tick_by(min(later))
        waited = sorted((at_ns, partition) for partition, (at_ns, _) in self._due.items() if at_ns <= now_ns)
        free = [partition for _, partition in waited if partition not in self._busy and not taking.busy(partition)]
        for partition in free[: min(messages.ROOTS_MAX, GROUPS_MAX * self.cluster.handover_size)]:
            holders = self._reached(partition)
            if holders is None:
                self._later(partition)
            else:
                due[partition] = holders
        if due:
            self._start(due)

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        return {"dropping": len(self._due)}

    # ---- what is unwanted

    def _is_unwanted(self, partition: int) -> bool:
        cluster = self.cluster
        return (
            cluster.replica.mode(partition) in (MODE_PULLED, MODE_GIVEN)
            and cluster.own.id not in cluster.targets(partition)
            and not cluster.given.get(partition)
        )

    def _reached(self, partition: int) -> list[Peer] | None:
        """Return the nodes that serve the seats of *partition*, or None if it cannot be dropped now.

        It cannot while a seat has no owner, this node serves one, an owner is not connected, or the tree is not built.
        """
        cluster = self.cluster
        holders = sorted(cluster.seats.holders(partition))
        if len(cluster.seats.owners[partition]) < cluster.facts.replicas or cluster.own.id in holders:
            return None
        if any(cluster.peers[id].link is None for id in holders) or cluster.replica.trees.root(partition) is None:
            return None
        return [cluster.peers[id] for id in holders]

    def _later(self, partition: int) -> None:
        if partition in self._due:
            retries = self._due[partition][1]
            self._due[partition] = (self.runner.now_ns + RETRY_NS.pause(retries), retries + 1)

    # ---- one attempt

    def _start(self, holders: dict[int, list[Peer]]) -> None:
        partitions = list(holders)
        if not self._busy.isdisjoint(partitions):
            raise InvariantViolation("a partition would be dropped by two attempts at once")
        self._busy.update(partitions)

        def done(error: DynafastError | None) -> None:
            self._busy.difference_update(partitions)
            for partition in partitions:
                self._later(partition)
            if error is not None:
                self.runner.trace("drop.failed", error=str(error))

        self._conversations.start(self._attempt(holders, partitions), done)

    def _attempt(self, holders: dict[int, list[Peer]], partitions: list[int]) -> Conversation:
        roots = {partition: self.cluster.replica.trees.root(partition) for partition in partitions}
        seats = dict.fromkeys(partitions, 0)
        served: dict[Peer, list[int]] = {}
        for partition in partitions:
            for peer in holders[partition]:
                served.setdefault(peer, []).append(partition)
        for peer, its_partitions in served.items():
            try:
                yield from self._hand_over(peer, its_partitions, roots, seats)
            except DynafastError as error:  # continue with the other owners
                self.runner.trace("drop.failed", peer=peer.name, error=str(error))
        whole = (1 << self.cluster.facts.replicas) - 1
        handed_over = [p for p in partitions if seats[p] == whole and roots[p] is not None]
        size = self.cluster.handover_size
        for first in range(0, len(handed_over), size):
            yield Rest()
            self._drop(handed_over[first : first + size], roots)

    def _hand_over(
        self, peer: Peer, partitions: list[int], roots: dict[int, int | None], seats: dict[int, int]
    ) -> Conversation:
        """Have *peer* merge what it lacks of *partitions*. Add its seats to *seats* wherever that has succeeded."""
        stated = yield from self._stated(peer, partitions)
        pushed = []
        for partition in partitions:
            root, its_seats = stated[partition]
            if root is not None and root == roots[partition]:
                seats[partition] |= its_seats
            elif its_seats and roots[partition] is not None:
                try:
                    yield from push(self, peer, partition)
                except DynafastError as error:  # continue with the other partitions
                    self._refused_epoch = follow_refusal(self.cluster, error, self._refused_epoch)
                    self.runner.trace("drop.failed", partition=partition, peer=peer.name, error=str(error))
                else:
                    pushed.append(partition)
        if pushed:
            stated = yield from self._stated(peer, pushed)  # the peer may have given seats away meanwhile
            for partition in pushed:
                seats[partition] |= stated[partition][1]

    def _stated(self, peer: Peer, partitions: list[int]) -> Generator[Step, Any, dict[int, messages.Root]]:
        roots = yield from Ask(peer, messages.Roots(partitions))
        return dict(zip(partitions, roots, strict=True))

    def _clearance(self, partition: int) -> Batch:
        batch = Batch()
        self.cluster.replica.put_clearance(batch, partition)
        return batch

    def _drop(self, partitions: list[int], roots: dict[int, int | None]) -> None:
        cluster, runner = self.cluster, self.runner
        left = [p for p in partitions if self._is_unwanted(p) and cluster.replica.mode(p) != MODE_NONE]
        left = [p for p in left if not runner.component(TransferReceiver).busy(p)]  # this node was given a seat since
        left = [p for p in left if cluster.replica.trees.root(p) == roots[p]]  # not written to since
        while left:
            batch = Batch(frees_space=True)
            modes: dict[int, tuple[int, bytes]] = {}
            while left and len(batch.ops) < BATCH_OPS_MAX:
                partition = left.pop()
                try:
                    batch.ops.extend(self._clearance(partition).ops)
                except StoreError as error:  # the hints, whose records must survive, cannot be read
                    runner.trace("drop.failed", partition=partition, error=str(error))
                    continue
                modes[partition] = (MODE_NONE, b"")
            if not modes:
                return
            cluster.change_own(batch, modes=modes)
            for partition in modes:
                cluster.replica.cleared(partition)
                self._due.pop(partition, None)
            runner.trace("partitions.dropped", count=len(modes))
