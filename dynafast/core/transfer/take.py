"""Takes seats: a target without a seat pulls the partition, is given a seat of it, and then serves that.

The transfer of one partition to this node has these steps:

1. Empty the partition's range. Leftover records there belong to no seat, pull or hint, and must not be merged.
2. Stream the partition, with a durable cursor, from nodes that serve it (`dynafast.core.transfer.stream`).
3. Compare Merkle trees with such a node, and pull what differs, until that is little.
4. Ask an owner for a seat. The owner stops serving the seat before it answers.
5. Compare with the owner once more. This brings everything that the owner received before it stopped.
6. Flush, and serve the seat.

In step 4, the seat of a removed node is claimed instead (`dynafast.core.transfer.claim`). Step 5 then compares with
every node that keeps any records of the partition.

Writes meanwhile reach both nodes: quorums count the owner, and this node gets an extra copy. Every request has a
deadline, bulk work waits for admission, and `figures` says why a transfer waits.
"""

from collections import deque
from collections.abc import Callable
from enum import Enum
from functools import partial

from dynafast._ext.data.replica import MODE_GIVEN, MODE_NONE, MODE_PULLED
from dynafast._ext.request.view import Peer
from dynafast.core.background.conversation import ANSWER_MS, Ask, Conversation, Conversations
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster import identity
from dynafast.core.cluster.identity import ClusterFacts
from dynafast.core.cluster.seats import Seat
from dynafast.core.cluster.state import ClusterState
from dynafast.core.repair.answers import roots_of
from dynafast.core.repair.corruption import CorruptionRepair
from dynafast.core.repair.sync import NotReadyError, Passed, catch_up, pull
from dynafast.core.transfer.claim import CONSENT_NS, WaitError, claim
from dynafast.core.transfer.progress import Progress
from dynafast.core.transfer.stream import share_below, stream
from dynafast.errors import CorruptRecordError, DynafastError, PeerProtocolError, StoreError
from dynafast.protocol import Op, Status, is_uint
from dynafast.storage.interface import Batch

LOOK_NS = 20_000_000
RETRY_MIN_NS = 100_000_000
RETRY_MAX_NS = 2_000_000_000
VACANT_NS = 15_000_000_000  # a seat that no entry names for so long counts as lost: gossip would have told of an owner
CONVERSATIONS_MAX = 8
URGENT_MAX = 32  # mostly claims, each of which waits for several syncs
PAGE_MS = 30_000  # for a page: the donor may be throttled, and serve other nodes too
BEGIN_MAX = 64  # partitions emptied in one turn
BEGIN_OPS_MAX = 64  # operations after which a turn empties no further partition: hints can make them many
GATHER_NS = 500_000_000  # while partitions are pulled, seats are asked for and taken only so often, many at once
TOGETHER_MAX = 256  # partitions in one message
SMALL = 64  # after a comparison that merged no more records than this, the seat is asked for
SHOWN_MAX = 100  # transfers in `figures`
PULLED_ALL = b"\xff" * 9  # the cursor of a finished pull


class Phase(Enum):
    """The step that a transfer has reached. ``status`` shows the values."""

    BEGIN = "begins"
    CHECK = "roots are compared"
    PULL = "pulls"
    ASK = "waits for a seat"
    CONFIRM = "asks for consent"
    DONE = "takes its seat"


class Transfer:
    """The transfer of one partition to this node."""

    def __init__(self, partition: int) -> None:
        self.partition = partition
        self.phase = Phase.BEGIN
        self.busy = False  # whether a conversation or a flush is under way for it
        self.queued: Conversations | None = None  # the conversations of which it waits for a free one
        self.retry_ns = 0
        self.pause_ns = RETRY_MIN_NS
        self.reason: str | None = None  # why it waits
        self.whole = True  # whether the partition is still to be pulled as a whole, from its cursor on
        self.source: bytes | None = None
        self.gift: Seat | None = None  # the seat that this node takes after the last comparison
        self.giver: bytes | None = None  # the node that gave the seat; None: the seat is claimed
        self.consent_ns = 0  # when this node last asked for consents to its claim
        self.claimed: Seat | None = None  # the seat for which this node has asked others for their consent
        self.rest: list[bytes] = []  # the nodes still to compare with before the seat is taken
        self.passed = Passed()


class Take(BackgroundTask):
    """Pulls the partitions that this node should serve, and takes their seats."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._transfers: dict[int, Transfer] = {}
        self._conversations = Conversations(runner, CONVERSATIONS_MAX, answer_ms=PAGE_MS)
        # Short ones, which no pull may hold up.
        self._urgent_conversations = Conversations(runner, URGENT_MAX, urgent=True)
        # The transfers that wait for a free conversation. Ticks skip them: there may be thousands.
        self._backlogs = {self._conversations: deque[Transfer](), self._urgent_conversations: deque[Transfer]()}
        self._refilling = False
        self._progress = Progress()
        self._checking: set[bytes] = set()  # peers that are asked for roots
        self._asking: set[bytes] = set()  # peers that are asked for seats
        self._next_ns = 0
        self._ask_ns = 0  # when to ask for seats again, while partitions are pulled
        self._finish_ns = 0  # when to take claimed seats again, likewise
        self._steps = (  # in this order: a transfer may take several in one tick
            (Phase.BEGIN, self._begin),
            (Phase.CHECK, self._check),
            (Phase.PULL, self._pull),
            (Phase.ASK, self._ask),
            (Phase.CONFIRM, self._confirm),
            (Phase.DONE, self._finish),
        )
        self._vacant_ns: dict[int, int] = {}  # partition -> since when no entry names one of its seats
        self.changed(set(range(cluster.facts.partitions)))

    def busy(self, partition: int) -> bool:
        """Whether *partition* is being transferred to this node."""
        return partition in self._transfers

    def changed(self, partitions: set[int]) -> None:
        """Start the transfers that this node needs now, and end those that it does not need any more."""
        for partition in sorted(partitions):
            transfer = self._transfers.get(partition)
            if not self._wanted(partition, transfer):
                if transfer is not None and not transfer.busy:
                    self._give_up(transfer)
            elif transfer is None:
                self._transfers[partition] = Transfer(partition)
            elif transfer.giver is not None and not self._is_member(transfer.giver):
                self._restart(transfer)  # the giver is gone: its seat must be claimed instead
            elif transfer.gift is not None and self._is_taken(transfer.gift):
                self._restart(transfer)
            elif not all(map(self._is_member, transfer.rest)):
                self._restart(transfer)  # a node to compare with is gone: its seats are lost too

    def tick(self, now_ns: int) -> None:
        """Advance every transfer that can go on."""
        self._conversations.tick()
        if now_ns < self._next_ns:
            return
        self._next_ns = now_ns + LOOK_NS
        self._finish_joining()
        for partition in self.cluster.given:  # few, and mostly none
            if partition not in self._transfers and self._given_back(partition) is not None:
                self._transfers[partition] = Transfer(partition)
        for conversations in self._backlogs:
            self._refill(conversations)
        if not self._transfers:
            self._progress = Progress()
            return
        idle = [partition for partition, one in self._transfers.items() if not one.busy and one.queued is None]
        self._advance([self._transfers[partition] for partition in sorted(idle)])

    def _advance(self, transfers: list[Transfer]) -> None:
        """Give up those of these idle transfers that this node does not need any more, and continue the others."""
        for transfer in [transfer for transfer in transfers if not self._wanted(transfer.partition, transfer)]:
            self._give_up(transfer)
        self._move_on([transfer for transfer in transfers if transfer.partition in self._transfers])

    def _move_on(self, transfers: list[Transfer]) -> None:
        due = [transfer for transfer in transfers if not transfer.busy and transfer.retry_ns <= self.runner.now_ns]
        for phase, step in self._steps if due else ():
            ready = [transfer for transfer in due if transfer.phase is phase]
            if ready:
                step(ready)

    def _is_free(self, conversations: Conversations, transfer: Transfer) -> bool:
        """Whether another of these conversations may start. If not, *transfer* waits for one."""
        if conversations.full:
            transfer.queued = conversations
            backlog = self._backlogs[conversations]
            backlog.insert(len(backlog) if transfer.giver is None else 0, transfer)  # nobody serves a given seat
        return not conversations.full

    def _refill(self, conversations: Conversations) -> None:
        """Advance transfers that wait for one of these conversations, without waiting for the next tick."""
        if self._refilling:  # a conversation has ended at its first step
            return
        self._refilling = True
        backlog = self._backlogs[conversations]
        try:
            while backlog and not conversations.full:
                transfer = backlog.popleft()
                if transfer.queued is conversations and self._transfers.get(transfer.partition) is transfer:
                    transfer.queued = None
                    self._advance([transfer])
        finally:
            self._refilling = False

    def remind(self, giver: bytes, gifts: list[Seat]) -> None:
        """Take seats that *giver* has given to this node: the answer to GIVE was lost, or forgotten in a crash."""
        for gift in gifts:
            transfer = self._transfers.get(gift.partition)
            if (
                self._is_taken(gift)
                or not self._is_member(giver)
                or (transfer and (transfer.busy or transfer.gift is not None))
            ):
                continue
            if transfer is None:
                transfer = self._transfers[gift.partition] = Transfer(gift.partition)
            transfer.gift, transfer.giver, transfer.rest = gift, giver, [giver]
            if transfer.phase is not Phase.BEGIN:
                self._go_on(transfer, Phase.CHECK)

    def figures(self) -> dict[str, object]:
        """Return what ``status`` shows: the first hundred transfers to this node, and how many there are."""
        rows = []
        for partition in sorted(self._transfers)[:SHOWN_MAX]:
            transfer = self._transfers[partition]
            source = self.cluster.membership.entries.get(transfer.source) if transfer.source is not None else None
            share = transfer.passed.share if transfer.whole else 1.0
            rows.append(
                {
                    "partition": partition,
                    "from": None if source is None else source.name,
                    "progress": int(100 * share),
                    "waiting": transfer.reason or (None if transfer.busy else transfer.phase.value),
                }
            )
        left = sum(1 - transfer.passed.share for transfer in self._transfers.values() if transfer.whole)
        streaming = self._progress.figures(left, self.runner.now_ns) if self._transfers else None
        return {"transfers": rows, "moving": len(self._transfers), "streaming": streaming}

    # ---- what is wanted

    def _wanted(self, partition: int, transfer: Transfer | None) -> bool:
        cluster = self.cluster
        if transfer is not None and transfer.gift is not None and transfer.giver is not None:
            return True  # a seat that was given must be taken, even if this node is no target any more
        if self._given_back(partition) is not None:
            return True
        if cluster.seats.serves(cluster.own.id, partition):
            lost = partition in cluster.seats.lost and self._lost_seat(partition) is not None
            return lost or self._giver(partition) is not None
        return cluster.own.id in cluster.targets(partition)

    def _given_back(self, partition: int) -> Seat | None:
        """Return a seat that this node gave to a node which was gone before it took the seat; None if there is none."""
        for seat, (to, k) in sorted(self.cluster.given.get(partition, {}).items()):
            if not self._is_member(to):
                return Seat(partition, seat, k + 1)
        return None

    def _giver(self, partition: int) -> bytes | None:
        """Return the owner that this node, a target, may ask for a seat; None if there is none.

        If there are fewer targets than seats, a target that has a seat also takes those of nodes that are no targets.
        No other node would.
        """
        cluster = self.cluster
        seats = self.cluster.seats
        targets = cluster.targets(partition)
        if not seats.serves(cluster.own.id, partition):
            return seats.giver(partition, cluster.own.id, targets)
        if len(targets) < cluster.facts.replicas and cluster.own.id in targets:
            for _, owner in sorted(seats.owners[partition].items()):
                if owner.node not in targets:
                    return owner.node if all(seats.serves(id, partition) for id in targets) else None
        return None

    def _lost_seat(self, partition: int) -> Seat | None:
        """Return the seat that this node should claim, or None.

        A gift that its receiver cannot take any more comes first. The lost seats are shared out among the targets
        without a seat, one each. If there are fewer targets than seats, the remaining lost seats are shared out among
        all targets: else nobody would serve them.
        """
        cluster = self.cluster
        back = self._given_back(partition)
        if back is not None:
            return back
        lost = sorted({**cluster.seats.lost.get(partition, {}), **self._vacant(partition)}.items())
        targets = cluster.targets(partition)
        heirs = [id for id in targets if not cluster.seats.serves(id, partition)]
        if len(targets) < cluster.facts.replicas:
            heirs += targets * len(lost)
        shares = zip(lost, heirs, strict=False)
        return next((Seat(partition, seat, k + 1) for (seat, k), id in shares if id == cluster.own.id), None)

    def _vacant(self, partition: int) -> dict[int, int]:
        """Return the seats that no entry has named for so long that their last owner must be lost, each with its k."""
        vacant = self.cluster.seats.vacant(partition)
        if not vacant:
            self._vacant_ns.pop(partition, None)
            return {}
        since_ns = self._vacant_ns.setdefault(partition, self.runner.now_ns)
        return vacant if self.runner.now_ns - since_ns >= VACANT_NS else {}

    def _is_member(self, id: bytes) -> bool:
        entry = self.cluster.membership.entries.get(id)
        return entry is not None and entry.member

    def _is_taken(self, gift: Seat) -> bool:
        owner = self.cluster.seats.owners[gift.partition].get(gift.seat)
        return owner is not None and owner.k >= gift.k

    def _give_up(self, transfer: Transfer) -> None:
        """End a transfer that this node does not need any more, and withdraw its claim."""
        del self._transfers[transfer.partition]
        if transfer.claimed is not None:
            self._release(transfer.claimed)

    def _release(self, claimed: Seat) -> None:
        """Withdraw a claim, so that others may claim the seat."""
        cluster = self.cluster
        partition, seat, _ = claimed
        fields = [[[partition, seat]]]
        for id in sorted({*cluster.seats.holders(partition), *cluster.targets(partition)} - {cluster.own.id}):
            if cluster.peers[id].link is not None:
                self.runner.call(cluster.peers[id], Op.UNCLAIM, fields, ANSWER_MS, lambda _result, _error: None)

    def _restart(self, transfer: Transfer) -> None:
        transfer.gift = transfer.giver = transfer.source = transfer.queued = None
        transfer.rest = []
        transfer.phase = Phase.CHECK if transfer.phase is not Phase.BEGIN else Phase.BEGIN

    def _finish_joining(self) -> None:
        """Change the status of this node from joining to up once nothing is being transferred to it any more."""
        if self.cluster.own.status is Status.JOINING and not self._transfers:
            self.cluster.change_own(Batch(), status=Status.UP)

    def _wait(self, transfer: Transfer, reason: str) -> None:
        transfer.reason = reason
        transfer.retry_ns = self.runner.now_ns + transfer.pause_ns
        transfer.pause_ns = min(RETRY_MAX_NS, 2 * transfer.pause_ns)

    def _go_on(self, transfer: Transfer, phase: Phase) -> None:
        transfer.phase = phase
        transfer.reason = transfer.queued = None
        transfer.retry_ns = 0
        transfer.pause_ns = RETRY_MIN_NS

    # ---- steps

    def _begin(self, transfers: list[Transfer]) -> None:
        """Empty the ranges that hold leftovers only. From then on this node takes new writes there as extra copies."""
        cluster = self.cluster
        batch = Batch()
        emptied: list[Transfer] = []
        for transfer in transfers[:BEGIN_MAX]:
            if len(batch.ops) >= BEGIN_OPS_MAX:
                break
            partition = transfer.partition
            mode = cluster.replica.mode(partition)
            if mode == MODE_NONE:
                clearance = Batch()
                try:
                    cluster.replica.put_clearance(clearance, partition)
                except CorruptRecordError:  # the hints, whose records must survive, cannot be read
                    self._wait(transfer, "a record is corrupt")
                    continue
                batch.ops.extend(clearance.ops)
                emptied.append(transfer)
                continue
            if mode == MODE_PULLED:
                transfer.whole = cluster.replica.cursor(partition) != PULLED_ALL
            else:  # this node serves the partition or has served it: only recent writes can be missing
                transfer.whole = False
            self._go_on(transfer, Phase.CHECK)
        if emptied:
            cluster.change_modes(batch, {transfer.partition: (MODE_PULLED, b"") for transfer in emptied})
        for transfer in emptied:
            cluster.replica.cleared(transfer.partition)
            self._go_on(transfer, Phase.CHECK)

    def _check(self, transfers: list[Transfer]) -> None:
        """Compare roots, those of many partitions in one message. Where they are equal, nothing needs to be pulled."""
        by_source: dict[bytes, list[Transfer]] = {}
        for transfer in transfers:
            if not all(map(self._is_member, transfer.rest)):
                self._restart(transfer)  # a node without a seat has gone: `changed` may not have named this partition
            if transfer.gift is not None:
                transfer.source = transfer.rest[0]
            else:
                transfer.source = self._source(transfer)
            alone = not set(self.cluster.seats.holders(transfer.partition)) - {self.cluster.own.id}
            if transfer.source is None and alone and self._lost_seat(transfer.partition) is not None:
                self._go_on(transfer, Phase.ASK)  # nobody serves it any more, and the loss was accepted
            elif transfer.source is None:
                self._wait(transfer, "nobody who serves the partition can be reached")
            elif self.cluster.peers[transfer.source].link is None:
                self._wait(transfer, f"{self.cluster.peers[transfer.source].name} cannot be reached")
            else:
                by_source.setdefault(transfer.source, []).append(transfer)
        for id, together in sorted(by_source.items()):
            if id in self._checking:
                continue
            self._checking.add(id)
            chosen = together[:TOGETHER_MAX]
            conversation = self._roots(self.cluster.peers[id], chosen)
            self._converse(self._urgent_conversations, chosen, conversation, partial(self._checking.discard, id))

    def _source(self, transfer: Transfer) -> bytes | None:
        """Return the node to compare with, or None.

        The first choice is the node that can give a seat, then any that serves the partition or has given a seat away.
        """
        cluster = self.cluster
        giver = self._giver(transfer.partition)
        order = ([] if giver is None else [giver]) + cluster.seats.holders(transfer.partition)
        order += [owner.node for _, owner in sorted(cluster.seats.moving.get(transfer.partition, {}).items())]
        usable = [id for id in order if id != cluster.own.id and cluster.peers[id].link is not None]
        return next((id for id in usable if not cluster.peers[id].suspected), usable[0] if usable else None)

    def _roots(self, peer: Peer, transfers: list[Transfer]) -> Conversation:
        answer = yield Ask(peer, Op.ROOTS, [[transfer.partition for transfer in transfers]])
        for transfer, (root, _) in zip(transfers, roots_of(answer, len(transfers)), strict=True):
            ours = self.cluster.replica.trees.root(transfer.partition)
            if ours is not None and ours == root:
                self._compared(transfer)
            elif transfer.whole or (ours is not None and root is not None):
                self._go_on(transfer, Phase.PULL)
            else:
                self._wait(transfer, "a tree is being built")

    def _compared(self, transfer: Transfer) -> None:
        """Go to the next step: this node has everything that the source had when the comparison began."""
        if transfer.gift is None:
            transfer.whole = False
            self._go_on(transfer, Phase.ASK)
            return
        transfer.rest.pop(0)
        self._go_on(transfer, Phase.CHECK if transfer.rest else Phase.CONFIRM if transfer.giver is None else Phase.DONE)

    def _pull(self, transfers: list[Transfer]) -> None:
        for transfer in transfers:
            given = transfer.giver is not None and not transfer.whole
            conversations = self._urgent_conversations if given else self._conversations
            if not self._is_free(conversations, transfer):
                transfer.reason = "other transfers go first"
                continue
            source = transfer.source if transfer.gift is not None or not transfer.whole else self._spread(transfer)
            if source is None or self.cluster.peers[source].link is None:
                self._go_on(transfer, Phase.CHECK)
                continue
            transfer.source = source
            transfer.passed = Passed(share=transfer.passed.share)
            self._converse(conversations, [transfer], self._pull_one(self.cluster.peers[source], transfer))

    def _spread(self, transfer: Transfer) -> bytes | None:
        """Return the node to pull from: of those that serve the partition, the one that the fewest pulls use."""
        pulls = [other.source for other in self._transfers.values() if other.busy and other.phase is Phase.PULL]
        peers = [self.cluster.peers[id] for id in self.cluster.seats.holders(transfer.partition)]
        usable = [peer.id for peer in peers if peer.link is not None and not peer.suspected]
        return min(usable, key=pulls.count, default=transfer.source)

    def _copy(self, peer: Peer, transfer: Transfer) -> Conversation:
        """Make the first copy of a partition, or continue it from its cursor."""
        cluster, partition, passed = self.cluster, transfer.partition, transfer.passed
        cursor = cluster.replica.cursor(partition) if cluster.replica.mode(partition) == MODE_PULLED else b""
        passed.share = share_below(cursor, cluster.facts.partitions)
        counted = (0, passed.share)

        def save(after: bytes) -> None:
            nonlocal counted
            if cluster.replica.mode(partition) == MODE_PULLED:
                cluster.change_modes(Batch(), {partition: (MODE_PULLED, after)})
            self._progress.add(passed.size - counted[0], passed.share - counted[1], self.runner.now_ns)
            counted = (passed.size, passed.share)

        yield from (stream if cluster.knows(peer, Op.STREAM) else pull)(self, peer, partition, cursor, passed, save)
        passed.share = 1.0
        save(PULLED_ALL)
        transfer.whole = False
        self._go_on(transfer, Phase.CHECK)

    def _pull_one(self, peer: Peer, transfer: Transfer) -> Conversation:
        if transfer.whole:
            yield from self._copy(peer, transfer)
            return
        yield from catch_up(self, peer, transfer.partition, transfer.passed)
        if transfer.gift is None and transfer.passed.merged > SMALL:
            self._go_on(transfer, Phase.CHECK)
        else:
            self._compared(transfer)

    def _ask(self, transfers: list[Transfer]) -> None:
        """Ask owners for seats, and claim those of removed nodes.

        Each seat that moves is news for every node of the cluster. So seats are asked for in groups while other
        partitions are still being pulled.
        """
        cluster = self.cluster
        by_giver: dict[bytes, list[Transfer]] = {}
        for transfer in transfers:
            if self.runner.task(CorruptionRepair).heals(transfer.partition):
                # The owner's copy may be the last one. It is asked only as long as the owner has the seat.
                self._wait(transfer, "a corrupt record of this node must be repaired first")
                continue
            lost = self._lost_seat(transfer.partition)
            if transfer.claimed not in (None, lost):
                self._release(transfer.claimed)  # the members have changed: this seat is for another node to claim
                transfer.claimed = None
            giver = self._giver(transfer.partition)
            if lost is not None:
                if self._is_free(self._urgent_conversations, transfer):
                    self._converse(self._urgent_conversations, [transfer], self._claim(transfer, lost))
            elif giver is None:
                self._wait(transfer, "no seat is free")
            elif cluster.peers[giver].link is None:
                self._wait(transfer, f"{cluster.peers[giver].name} must give a seat, and cannot be reached")
            else:
                by_giver.setdefault(giver, []).append(transfer)
        pulling = (transfer.phase is Phase.PULL for transfer in self._transfers.values())
        if not by_giver or (self.runner.now_ns < self._ask_ns and any(pulling)):
            return
        self._ask_ns = self.runner.now_ns + GATHER_NS
        for id, together in sorted(by_giver.items()):
            if id not in self._asking:
                self._asking.add(id)
                chosen = together[:TOGETHER_MAX]
                conversation = self._seats(cluster.peers[id], chosen)
                self._converse(self._urgent_conversations, chosen, conversation, partial(self._asking.discard, id))

    def _seats(self, peer: Peer, transfers: list[Transfer]) -> Conversation:
        fields = [[transfer.partition for transfer in transfers], self.cluster.membership.removals()]
        answer = yield Ask(peer, Op.GIVE, fields)
        gifts = {seat.partition: seat for seat in reversed(seats_in(answer, self.cluster.facts))}
        for transfer in transfers:
            gift = gifts.get(transfer.partition)
            if gift is None or self._is_taken(gift) or not self._is_member(peer.id):
                self._wait(transfer, f"{peer.name} has no seat to give yet")
            else:
                transfer.gift, transfer.giver, transfer.rest = gift, peer.id, [peer.id]
                self._go_on(transfer, Phase.CHECK)

    def _claim(self, transfer: Transfer, seat: Seat) -> Conversation:
        transfer.claimed = seat
        keepers = yield from claim(self, seat)
        transfer.gift, transfer.giver, transfer.rest = seat, None, keepers
        self._go_on(transfer, Phase.CHECK if keepers else Phase.CONFIRM)

    def _confirm(self, transfers: list[Transfer]) -> None:
        """Ask for consents once more before a claimed seat is taken: they may have lapsed during a long comparison."""
        for transfer in transfers:
            if transfer.gift is not None and self._is_free(self._urgent_conversations, transfer):
                self._converse(self._urgent_conversations, [transfer], self._consent(transfer, transfer.gift))

    def _consent(self, transfer: Transfer, seat: Seat) -> Conversation:
        transfer.consent_ns = self.runner.now_ns
        yield from claim(self, seat)
        self._go_on(transfer, Phase.DONE)

    def _finish(self, transfers: list[Transfer]) -> None:
        """Take the seats once everything that was pulled is on disk.

        Claimed seats are taken in groups while partitions are pulled: every node recomputes its ring after each group.
        """
        pulling = (transfer.phase is Phase.PULL for transfer in self._transfers.values())
        if self.runner.now_ns < self._finish_ns and all(one.giver is None for one in transfers) and any(pulling):
            return
        self._finish_ns = self.runner.now_ns + GATHER_NS
        for transfer in transfers:
            transfer.busy = True
        self.runner.after_flush(lambda: self._take(transfers))

    def _take(self, transfers: list[Transfer]) -> None:
        cluster, runner = self.cluster, self.runner
        seats = {(seat.partition, seat.seat): seat for seat in cluster.own_seats()}
        taken: list[Transfer] = []
        modes: dict[int, tuple[int, bytes]] = {}
        batch, given = Batch(), dict(cluster.given)
        for transfer in transfers:
            gift = transfer.gift
            if gift is None or self._is_taken(gift):
                transfer.busy = False
                self._restart(transfer)
                continue
            if transfer.giver is None and runner.now_ns - transfer.consent_ns > CONSENT_NS:
                transfer.busy = False
                self._go_on(transfer, Phase.CONFIRM)
                continue
            seats[gift.partition, gift.seat] = gift
            modes[gift.partition] = (MODE_GIVEN, b"")  # the mode if this node loses the seat
            taken.append(transfer)
            if gift.seat in given.get(gift.partition, {}):  # this node has claimed its own gift back
                identity.delete_given(batch, gift.partition, gift.seat)
                left = {seat: to for seat, to in given[gift.partition].items() if seat != gift.seat}
                given[gift.partition] = left
        try:
            cluster.change_own(batch, seats=list(seats.values()), given=given, modes=modes)
        except StoreError as error:  # tried again at the next tick: a gift stays valid
            runner.trace("store.refused", what="seats", error=str(error))
            for transfer in taken:
                transfer.busy = False
            return
        for transfer in taken:
            # Busy until here: giving up the transfer would free its claim before others hear that the seat is taken.
            transfer.busy = False
            transfer.claimed = None
            if self._wanted(transfer.partition, None):
                self._restart(transfer)
            else:
                del self._transfers[transfer.partition]
        runner.trace("seats.taken", count=len(taken))

    # ---- conversations

    def _converse(
        self,
        conversations: Conversations,
        transfers: list[Transfer],
        conversation: Conversation,
        then: Callable[[], None] | None = None,
    ) -> None:
        """Run *conversation* about *transfers*, which are busy until it ends. Then call *then*."""
        for transfer in transfers:
            transfer.busy = True
            transfer.reason = transfer.queued = None

        def done(error: DynafastError | None) -> None:
            for transfer in transfers:
                transfer.busy = False
                if error is not None:
                    self._failed(transfer, error)
            if then is not None:
                then()
            # Nobody serves a seat between its gift and its taking: such a transfer goes on now, not at the next tick.
            given = [transfer for transfer in transfers if transfer.giver is not None]
            self._move_on([transfer for transfer in given if self._transfers.get(transfer.partition) is transfer])
            self._refill(conversations)

        conversations.start(conversation, done)

    def _failed(self, transfer: Transfer, error: DynafastError) -> None:
        self._wait(transfer, str(error))
        if isinstance(error, WaitError) and transfer.phase is Phase.CONFIRM:
            self._restart(transfer)
        elif transfer.phase is Phase.PULL and not isinstance(error, NotReadyError):
            transfer.phase = Phase.CHECK  # the next pull may use another source


def seats_in(message: object, facts: ClusterFacts) -> list[Seat]:
    """Return the seats that a message lists.

    Raises:
        PeerProtocolError: it is malformed, or names a seat that the cluster does not have.
    """
    seats = []
    for fields in message if isinstance(message, list) else [None]:
        match fields:
            case [partition, seat, k] if (
                all(map(is_uint, fields)) and partition < facts.partitions and seat < facts.replicas and k < 2**32
            ):
                seats.append(Seat(partition, seat, k))
            case _:
                raise PeerProtocolError("seats must be a list of [partition, seat, k] that the cluster has")
    return seats
