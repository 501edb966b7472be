"""Anti-entropy: finds differences between replicas by comparing Merkle trees, and repairs them.

Source: Dynamo (SOSP 2007), section 4.7. Two nodes that hold seats of the same partitions regularly compare the roots of
all these partitions. If the roots of a partition differ twice in a row, the nodes go down its tree, compare keys with
digests in the leaves that differ, and only then exchange records, in both directions. A root that differs only once
may be due to a write in flight.

Rules that this file owns:

* One node of a pair does the work for both, so that nothing is done twice.
* If neither store has changed since all roots were equal, nothing is sent. Heartbeats tell how often the records of
  a peer have changed (`Report.sequence`).
* A large leaf is narrowed down (module `pieces`), and only the ranges that differ are listed.
* A record that another node is sending already is left for the next comparison (module `offers`).
* A tree that is still being built is not compared.
* Records travel with the GC epoch that their sender had when it read them. This node does not merge records whose epoch
  is lower than its own.
* A tombstone that the peer lacks may just have been collected there. This node sends it only if the peer still lacks it
  some seconds later. A record that GC has deleted is not merged again (`KeyCollection.reaped`).
"""

from collections import defaultdict
from collections.abc import Callable, Generator, Sequence
from functools import partial
from typing import Any

from dynafast._ext.data.merkle import differing
from dynafast._ext.data.record import Record
from dynafast._ext.request.view import Peer
from dynafast.core.background.admission import MESSAGE_KEYS_MAX, MESSAGE_RECORDS_MAX
from dynafast.core.background.conversation import Ask, Await, Conversation, Conversations, Step
from dynafast.core.background.packing import Packed, pack
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.core.gc.by_key import KeyCollection
from dynafast.core.gc.epochs import follow_refusal
from dynafast.core.health.region_lag import RegionLag
from dynafast.core.repair.offers import Offers
from dynafast.core.repair.pieces import PAGE_KEYS, WHOLE, Comparison, Range, is_sparse
from dynafast.core.repair.responses import records_of
from dynafast.errors import CorruptRecordError, DynafastError, InvariantViolation
from dynafast.protocol import messages

LOOK_NS = 100_000_000
PERIOD_MIN_NS = 1_000_000_000  # between two comparisons of a pair, while something differs
PERIOD_MAX_NS = 16_000_000_000  # while nothing does
REMOTE_PERIOD_MIN_NS = 4_000_000_000  # between regions, where writes in flight make some roots differ all the time
CONVERSATIONS_MAX = 8
DIFFERING_MAX = 256  # partitions of a pair that are repaired between two comparisons
FAN_OUT = 16
INNER_MAX = 4  # if more inner nodes differ, all leaves are asked for at once
HELD_BACK_NS = 5_000_000_000  # how long a tombstone that the peer lacks is held back
HELD_BACK_MAX = 10_000
FORGET_NS = 60_000_000_000  # by then, a tombstone that was held back and not met again has been collected


class Pair:
    """This node and one peer, with the partitions of which both hold seats."""

    def __init__(self, peer: Peer, shared: list[int], first_ns: int) -> None:
        self.peer = peer
        self.shared = shared
        self.next_ns = first_ns
        self.period_ns = self.least_period_ns = REMOTE_PERIOD_MIN_NS if peer.remote else PERIOD_MIN_NS
        self.comparing = False  # whether roots are being compared
        self.left = 0  # partitions still to be repaired before the next comparison
        self.failure = ""  # why the last attempt failed, kept until all is equal: each reason is logged once
        self.refused = 0  # the peer's GC epoch when it last refused a message; see `follow_refusal`
        self.whole = True  # whether the last comparison covered all shared partitions
        self.moved = 0  # records exchanged since the last comparison
        self.differing: frozenset[int] = frozenset()  # partitions whose roots differed in the last comparison
        self.agreed: tuple[int, int] | None = None  # the sequences of both stores when all roots were equal
        self.compared_ns = 0  # when the last comparison of all shared partitions began
        self.equal_ns: dict[int, int] = {}  # for those that differed in it: when they were last equal, or repaired


class AntiEntropy(BackgroundTask):
    """Compares the replicas of this node with those of its peers, and repairs differences."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._conversations = Conversations(runner, CONVERSATIONS_MAX)
        self._pairs: dict[bytes, Pair] = {}
        self._outdated = True  # whether seats have moved since `_pairs` was made
        self._next_ns = 0
        self._queue: list[tuple[Pair, int]] = []  # partitions to be repaired, the next one last
        self._held_back: dict[tuple[bytes, bytes], int] = {}  # (peer, key) -> since when
        runner.component(RegionLag).repaired_ns = self.repaired_ns

    def linked(self, peer: Peer) -> None:
        """Compare with *peer* soon, since it was away or is new."""
        pair = self._pairs.get(peer.id)
        if pair is not None:
            pair.agreed = None
            pair.period_ns = pair.least_period_ns
            pair.next_ns = self.runner.now_ns + self.runner.jitter(PERIOD_MIN_NS)

    def changed(self, partitions: set[int]) -> None:
        """Recompute the pairs at the next tick, since seats have moved."""
        self._outdated = self._outdated or bool(partitions)

    def tick(self, now_ns: int) -> None:
        """Start the comparisons that are due, and continue the repairs in progress."""
        self._conversations.tick()
        while self._queue and not self._conversations.full:
            self._mend(*self._queue.pop())
        if self._queue:
            self.tick_by(now_ns)
        if now_ns < self._next_ns:
            return
        self._next_ns = now_ns + LOOK_NS
        if self._outdated and not self.cluster.is_stale:
            self._pair_up()
        for pair in self._pairs.values():
            if now_ns >= pair.next_ns and not pair.comparing and not pair.left and pair.peer.usable:
                self._compare(pair)

    def differ(self) -> list[int]:
        """Return the partitions whose roots differed from those of a peer in the last comparison."""
        return sorted(set().union(*(pair.differing for pair in self._pairs.values())))

    def repaired_ns(self, peer: Peer) -> int | None:
        """Return a time such that this node and *peer* have exchanged all records that they had by then.

        None: this node does not know, for example because the peer does the comparing.
        """
        pair = self._pairs.get(peer.id)
        if pair is not None and pair.agreed == self._sequences(peer):
            # Neither store has changed up to the last heartbeat, so no comparison is due.
            return max(pair.compared_ns, self.runner.progress.flows[peer.id].echoed_ns)
        if pair is not None:
            return min(pair.equal_ns.values(), default=pair.compared_ns) or None
        shares_nothing = _works_for(self.cluster.own.id, peer.id) and not self._outdated
        return self.runner.now_ns if shares_nothing else None

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        return {"differ": self.differ()}

    # ---- who compares what

    def _pair_up(self) -> None:
        """Find the peers that share partitions with this node, and for which this node does the comparing."""
        self._outdated = False
        view = self.cluster.view
        peers = {peer.id: peer for peer in view.peers if not peer.me and _works_for(self.cluster.own.id, peer.id)}
        by_peer: defaultdict[Peer, list[int]] = defaultdict(list)
        for partition, holders in enumerate(view.holders if peers else ()):
            for peer in holders if view.own[partition] else ():
                by_peer[peer].append(partition)
        shared = {id: by_peer[peer] for id, peer in peers.items() if peer in by_peer}
        pairs: dict[bytes, Pair] = {}
        for id in sorted(shared):
            pair = self._pairs.get(id)
            if pair is None:
                pair = Pair(peers[id], shared[id], self.runner.now_ns + self.runner.jitter(PERIOD_MIN_NS))
            elif pair.shared != shared[id]:
                pair.shared, pair.agreed = shared[id], None
                pair.differing &= set(shared[id])
            pairs[id] = pair
        self._pairs = pairs
        self._queue = [(pair, partition) for pair, partition in self._queue if pairs.get(pair.peer.id) is pair]

    # ---- roots

    def _sequences(self, peer: Peer) -> tuple[int, int | None]:
        """Return how often the records of this node and of *peer* have changed; None if the peer has not said."""
        report = self.cluster.reports.get(peer.id)
        return self.cluster.replica.journal.last, None if report is None else report.sequence

    def _compare(self, pair: Pair) -> None:
        if pair.comparing or pair.left:
            raise InvariantViolation(f"a comparison with {pair.peer.name} would begin before the last one has ended")
        ours, theirs = self._sequences(pair.peer)
        if self._conversations.full:
            return
        pair.next_ns = self.runner.now_ns + self.runner.jitter(pair.period_ns)
        if theirs is not None and pair.agreed == (ours, theirs):
            return
        before, found, began_ns = pair.differing, set[int](), self.runner.now_ns
        pair.comparing, pair.whole, pair.moved, pair.agreed = True, True, 0, None

        def done(error: DynafastError | None) -> None:
            pair.comparing = False
            pair.differing = frozenset(found)
            if error is None and pair.whole:
                pair.equal_ns = {partition: pair.equal_ns.get(partition, pair.compared_ns) for partition in found}
                pair.compared_ns = began_ns
            if error is not None:
                pair.differing |= before
                self._failed(pair, error)
            elif not pair.whole and not found:
                pair.period_ns = pair.least_period_ns
            elif found:
                pair.period_ns = pair.least_period_ns
                oldest_first = sorted(found & before, key=lambda one: (pair.equal_ns.get(one, 0), one))
                again = sorted(oldest_first[:DIFFERING_MAX])
                pair.left = len(again)
                self._queue = [(pair, partition) for partition in reversed(again)] + self._queue
            else:
                pair.period_ns = min(PERIOD_MAX_NS, 2 * pair.period_ns)
                pair.failure = ""
                if theirs is not None and self.cluster.replica.journal.last == ours:
                    pair.agreed = (ours, theirs)
            pair.next_ns = self.runner.now_ns + self.runner.jitter(pair.period_ns)

        self._conversations.start(self._roots(pair, found), done)

    def _roots(self, pair: Pair, found: set[int]) -> Conversation:
        """Add the shared partitions whose roots differ to *found*."""
        replica, shared = self.cluster.replica, pair.shared
        count = self.runner.admission.piece_size(messages.ROOTS_MAX // 2)
        for first in range(0, len(shared), count):
            asked = shared[first : first + count]
            roots = yield from Ask(pair.peer, messages.Roots(asked))
            for partition, (root, seats) in zip(asked, roots, strict=True):
                own = replica.trees.root(partition)
                if root is None or own is None or not seats:
                    pair.whole = False  # a tree is not ready, or the peer has no seat any more
                elif root != own:
                    found.add(partition)

    def _failed(self, pair: Pair, error: DynafastError) -> None:
        pair.period_ns = pair.least_period_ns
        pair.refused = follow_refusal(self.cluster, error, pair.refused)
        if str(error) != pair.failure:
            pair.failure = str(error)
            self.runner.trace("repair.failed", peer=pair.peer.name, error=pair.failure)

    # ---- one partition

    def _mend(self, pair: Pair, partition: int) -> None:
        began_ns = self.runner.now_ns

        def done(error: DynafastError | None) -> None:
            pair.left -= 1
            if error is not None:
                self._failed(pair, error)
            elif partition in pair.equal_ns:
                pair.equal_ns[partition] = began_ns
            if not pair.left and pair.moved:
                self.runner.trace("repair.done", peer=pair.peer.name, records=pair.moved)

        self._conversations.start(self._partition(pair, partition), done)

    def _partition(self, pair: Pair, partition: int) -> Conversation:
        leaves = yield from self._leaves(pair.peer, partition)
        for leaf in [None] if is_sparse(self.cluster.replica.trees, partition, leaves) else leaves:
            comparison = Comparison(self.cluster, pair.peer, partition, leaf)
            yield from comparison.narrow(partial(self._range, pair, comparison))

    def _leaves(self, peer: Peer, partition: int) -> Generator[Step, Any, list[int]]:
        """Return the leaves of a partition's tree whose hashes differ."""
        inner = yield from self._level(peer, partition, 1, 0, FAN_OUT)
        if len(inner) > INNER_MAX:
            return (yield from self._level(peer, partition, 2, 0, FAN_OUT * FAN_OUT))
        found: list[int] = []
        for node in inner:
            found += yield from self._level(peer, partition, 2, FAN_OUT * node, FAN_OUT)
        return found

    def _level(self, peer: Peer, p: int, depth: int, first: int, count: int) -> Generator[Step, Any, list[int]]:
        theirs = yield from Ask(peer, messages.Tree(p, depth, first, count))
        ours = self.cluster.replica.trees.level(p, depth, first, count)
        if theirs is None or ours is None:
            return []  # not ready
        return [first + index for index in differing(ours, theirs)]

    def _range(self, pair: Pair, comparison: Comparison, keys: Range) -> Conversation:
        """Pull the records that the peer has and this node lacks, then push the reverse, one page at a time."""
        partition = comparison.partition
        limit = PAGE_KEYS if keys == WHOLE and comparison.leaf is not None else MESSAGE_KEYS_MAX
        rest: Range | None = keys
        while rest is not None:
            theirs, ours, rest = yield from comparison.page(rest, limit)
            give = [key for key in ours if key not in theirs]
            differ = [key for key in theirs if ours.get(key) != theirs[key]]
            with self.runner.component(Offers).pulling(differ) as free:
                take = free
                while take:
                    records = yield from self._read(pair, partition, take[:MESSAGE_RECORDS_MAX])
                    for key, record in records:
                        if record is None or not record.context:
                            continue  # the peer's copy is corrupt, or gone since it was listed
                        if self._merge(pair, partition, key, record) != theirs[key]:
                            give.append(key)
                    take = take[len(records) :]
            yield from self._give(pair, partition, sorted(give), theirs)

    def _read(self, pair: Pair, p: int, keys: list[bytes]) -> Generator[Step, Any, list[tuple[bytes, Record | None]]]:
        """Return the peer's records of *keys*, perhaps only the first ones (see `records_of`)."""
        response = yield from Ask(pair.peer, messages.Read(p, keys, self.cluster.replica.epoch))
        number, records = records_of(response, keys)
        if number < self.cluster.replica.epoch:
            raise DynafastError(f"records of GC epoch {number}, but this node is at epoch {self.cluster.replica.epoch}")
        return records

    def _merge(self, pair: Pair, partition: int, key: bytes, record: Record) -> int | None:
        """Merge a record of the peer; return the digest of the result, or None if it could not be merged."""
        if not self.cluster.view.own[partition]:
            return None  # this node has given its seat away meanwhile
        if self.runner.component(KeyCollection).reaped(pair.peer.id, key, record):
            return record.digest()
        try:
            merged = self.cluster.replica.merge(key, record)
        except CorruptRecordError:
            return None  # this node's copy is corrupt: `CorruptionRepair` replaces it
        pair.moved += 1
        return merged.digest()

    def _give(self, pair: Pair, partition: int, keys: list[bytes], theirs: dict[bytes, int]) -> Conversation:
        def skips(key: bytes, record: Record) -> bool:
            if record.digest() == theirs.get(key):
                return True
            return record.expiry() <= self.runner.requests.time and key not in theirs and self._hold_back(pair, key)

        left: Sequence[bytes] = keys
        while left:
            packed = pack(self.cluster.replica, left, skips)
            left = packed.left
            if packed.items and self.cluster.view.own[partition]:
                merged, error = yield Await(partial(self._deliver, pair.peer, partition, packed))
                if error is not None:
                    raise error
                pair.moved += sum(digest is not None for digest in merged)

    def _deliver(self, peer: Peer, partition: int, packed: Packed, resume: Callable[[object], None]) -> None:
        def send() -> None:
            self.runner.component(Offers).deliver(
                peer, partition, packed, lambda merged, error: resume((merged, error))
            )

        self.runner.admission.run(send)

    def _hold_back(self, pair: Pair, key: bytes) -> bool:
        """Whether to hold back a tombstone that the peer lacks: the peer may just have collected it.

        Replicas collect in step. So if the peer lacks very many, it has missed them, and GC waits until it gets them.
        """
        now_ns = self.runner.now_ns
        if len(self._held_back) >= HELD_BACK_MAX and (pair.peer.id, key) not in self._held_back:
            if now_ns - next(iter(self._held_back.values())) < FORGET_NS:
                return False
            self._held_back.clear()
        since_ns = self._held_back.setdefault((pair.peer.id, key), now_ns)
        if now_ns - since_ns < HELD_BACK_NS:
            return True
        del self._held_back[pair.peer.id, key]
        return False


def _works_for(ours: bytes, theirs: bytes) -> bool:
    """Whether the first of two nodes does the comparing for both.

    It is the one with the smaller id in half of all pairs and the other one in the rest, so that the work is shared.
    """
    return (ours < theirs) == bool((ours[-1] ^ theirs[-1]) & 1)
