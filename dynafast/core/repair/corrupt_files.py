"""Repairs a node that has a corrupt SST file, with the copies of its peers.

Merely removing the file would uncover older values whose deletions it held. So every partition that the file spans is
deleted first, and streamed again by `TransferReceiver`:

1. Push what only this node has, as far as it can be read, to the other seats.
2. Make sure that all other seats are served, at least one of them from intact files. Also make sure that no other node
   is at this step: two nodes that give up the same partition would each wait for the other's consent.
3. Check that the file is still corrupt, since a sector may be readable again. Then, in one batch, give the seats to
   nobody and delete the partition. The GC epoch rises, since votes for atomic keys are lost. Identity and hints stay.
4. Once that is durable for all these partitions, have the store discard the file.

Until then the node serves what it can read, and a warning says what it waits for. A file with Merkle trees needs no
peer: they are rebuilt. Other files cannot be replaced, and the warning says so.
"""

from contextlib import suppress
from functools import partial

from dynafast._ext.data.replica import MODE_NONE
from dynafast._ext.request.view import Peer
from dynafast.core.background.conversation import Ask, Conversation, Conversations
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster import identity
from dynafast.core.cluster.state import ClusterState
from dynafast.core.health.alarms import Alarms
from dynafast.core.repair.corrupt_records import NOBODY, CorruptionRepair
from dynafast.core.repair.sync import push
from dynafast.errors import CorruptRecordError, DynafastError, InvariantViolation
from dynafast.protocol import messages
from dynafast.storage.interface import Batch, CorruptFile, Family, partition_range, walk
from dynafast.text.advice import IF_SILENT

LOOK_NS = 200_000_000
RETRY_NS = 2_000_000_000
TOGETHER_MAX = 32  # partitions that are given up in one batch
LAST_KEY = b"\xff" * 64  # above all keys of `Family.MERKLE`

HEALING = "{} is corrupt: check the disk. This node is fetching the affected partitions from its peers"
WAITING = "{} is corrupt, and cannot be replaced yet: {}"
HOPELESS = "{} is corrupt and cannot be replaced: check the disk, stop this node, and replace it (serve --replace)"
BLOBS = "a blob file is corrupt: check the disk. Blob garbage collection is off until this node is restarted"
LAST_COPY = (
    "no other node has partition {} in intact files."
    " Export what is readable (export --skip-unreadable), and import it into a new cluster"
)


class FileRepair(BackgroundTask):
    """Gives up the partitions that corrupt files span, and then has these files discarded."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._conversations = Conversations(runner, 1)
        self._left: dict[CorruptFile, set[int]] = {}  # the partitions that still depend on each file
        self._discarding: set[CorruptFile] = set()
        self._giving_up = False  # steps 2 and 3
        self._reason = ""  # why the last attempt has not given up all its partitions
        self._turn = 0  # attempts so far. Each begins at another partition, so that one that must wait blocks no other
        self._next_ns = 0

    def tick(self, now_ns: int) -> None:
        """Take the next step. Costs next to nothing while no file is corrupt."""
        self._conversations.tick()
        files, corrupt_partitions = self.cluster.store.corrupt_files, self.cluster.replica.corrupt_partitions
        if not (files or corrupt_partitions or self._left) or not self.is_time(self._next_ns):
            return
        self._next_ns = now_ns + LOOK_NS
        self._follow(files)
        for file in list(files):
            if file not in self._discarding and not self._left[file]:
                self._discard(file)
        if not self._conversations.full and (due := sorted(corrupt_partitions.union(*self._left.values()))):
            self._turn += 1
            first = self._turn * TOGETHER_MAX % len(due)
            self._conversations.start(self._give_up((due[first:] + due[:first])[:TOGETHER_MAX]), self._ended)

    def metrics(self) -> dict[str, object]:
        """See `Component`. Peers read this in step 2."""
        files = self.cluster.store.corrupt_files
        partitions = self.cluster.replica.corrupt_partitions.union(*map(self._span, files))
        return {"corrupt": {"files": len(files), "partitions": sorted(partitions), "giving_up": self._giving_up}}

    def _follow(self, files: list[CorruptFile]) -> None:
        replica = self.cluster.replica
        for file in [file for file in self._left if file not in files]:
            affected = (
                replica.corrupt_partitions
                if file.family is None
                else replica.corrupt_partitions.intersection(self._span(file))
            )
            for partition in sorted(affected):
                # A scan can meet the corrupt block even beneath a range deletion.
                replica.corrupt_partitions.discard(partition)
                replica.trees.rebuild(partition)
            del self._left[file]
            if file in self._discarding:
                self._discarding.remove(file)
                self.runner.trace("file.discarded", file=file.name)
            else:
                self.runner.trace("file.cleared", file=file.name)
        for file in files:
            if file not in self._left:
                self._left[file] = set(self._span(file))
                self.runner.trace("file.corrupt", file=file.name, partitions=len(self._left[file]))
        self.runner.component(Alarms).disk = [self._warning(file) for file in files]

    def _still_corrupt(self, partitions: list[int]) -> list[int]:
        """Have the store recheck its corrupt files, and return those of *partitions* that must still be given up."""
        self.cluster.store.recheck_files()
        self._follow(self.cluster.store.corrupt_files)
        due = self.cluster.replica.corrupt_partitions.union(*self._left.values())
        return [partition for partition in partitions if partition in due]

    def _span(self, file: CorruptFile) -> range:
        if file.family is not Family.OBJECTS:
            return range(0)
        first, last = (self.cluster.partition_of(key.ljust(8, b"\0")) for key in (file.first, file.last))
        return range(first, last + 1)

    def _warning(self, file: CorruptFile) -> str:
        if file.family is None:
            return BLOBS
        if file.family in (Family.META, Family.HINTS):
            return HOPELESS.format(file.name)
        return WAITING.format(file.name, self._reason) if self._reason else HEALING.format(file.name)

    def _discard(self, file: CorruptFile) -> None:
        if self._left[file]:
            raise InvariantViolation(f"{file.name} would be discarded while it hides older values")
        cluster = self.cluster
        if file.family is Family.MERKLE:
            cluster.store.recheck_files()
            if file not in cluster.store.corrupt_files:
                return
            for partition in range(cluster.facts.partitions):
                cluster.replica.trees.rebuild(partition)
            batch = Batch()
            batch.delete_range(Family.MERKLE, b"", LAST_KEY)
            cluster.write(batch)
        elif file.family is not Family.OBJECTS:
            return
        self._discarding.add(file)
        self.runner.after_sync(partial(cluster.store.discard, file))

    # ---- giving partitions up

    def _ended(self, error: DynafastError | None) -> None:
        self._giving_up = False
        self._reason = "" if error is None else str(error)
        if error is not None:
            self._next_ns = self.runner.now_ns + self.runner.jitter(RETRY_NS)

    def _give_up(self, partitions: list[int]) -> Conversation:
        """Give up those of *partitions* for which it is safe. If one must wait, raise DynafastError with the reason."""
        cluster = self.cluster
        ready = [partition for partition in partitions if cluster.view.own[partition] and not self._obstacle(partition)]
        peers = {peer.id: peer for partition in ready for peer in self._others(partition)}
        for partition in ready:
            for peer in self._others(partition):
                yield from self._share(peer, partition)
        self._giving_up = True
        served, intact = dict.fromkeys(ready, 0), set()
        for _, peer in sorted(peers.items()):
            corrupt = _corrupt_at(peer, (yield from Ask(peer, messages.StatusRequest(None))))
            roots = yield from Ask(peer, messages.Roots(ready))  # after STATUS, which may be stale
            for partition, (_, seats) in zip(ready, roots, strict=True):
                served[partition] |= seats
                if seats and partition not in corrupt:
                    intact.add(partition)
        safe = [p for p in ready if p in intact and self._is_accounted_for(p, served[p])]
        safe += [partition for partition in partitions if cluster.replica.mode(partition) == MODE_NONE]
        if safe:
            self._clear(self._still_corrupt(safe))
        for partition in partitions:
            if partition in ready and partition not in intact:
                raise DynafastError(LAST_COPY.format(partition))
            if partition not in safe:
                raise DynafastError(self._obstacle(partition) or f"partition {partition} is moving between nodes")

    def _is_accounted_for(self, partition: int, served: int) -> bool:
        """Whether this node has a seat, and others have stated all the rest that matter: *served*, as bits."""
        own = self.cluster.view.own[partition]
        scope, _ = self.cluster.sources_of_repair(partition)
        return bool(own) and not scope & ~(own | served)

    def _others(self, partition: int) -> list[Peer]:
        return self.cluster.sources_of_repair(partition)[1]

    def _obstacle(self, partition: int) -> str | None:
        """Return why the other seats of a partition cannot be asked, or None."""
        others = self._others(partition)
        away = [peer.name for peer in others if not peer.usable]
        if away:
            return f"{away[0]} is not responding. {IF_SILENT}"
        return None if others else LAST_COPY.format(partition)

    def _share(self, peer: Peer, partition: int) -> Conversation:
        """Push the readable records that *peer* lacks."""
        replica = self.cluster.replica
        try:
            with suppress(CorruptRecordError):
                yield from push(self, peer, partition)
        except DynafastError:
            # A partition with unreadable records has no tree, or one that cannot be pushed in full.
            if partition not in replica.corrupt_partitions and partition not in map(
                self.cluster.partition_of, replica.corrupt_keys
            ):
                raise

    def _clear(self, partitions: list[int]) -> None:
        """Give this node's seats of *partitions* to nobody, and delete their records.

        `TransferReceiver` claims the seats back later.
        """
        cluster, replica = self.cluster, self.cluster.replica
        seats = [seat for seat in cluster.own_seats() if seat.partition in partitions]
        given = cluster.gifts_of(partitions)
        batch = Batch()
        for partition in partitions:
            self._forget_unreadable_hints(partition)
        for partition in partitions:
            # Delete the range even if it looks empty: that may be due to deletions in the corrupt file.
            batch.delete_range(Family.OBJECTS, *partition_range(partition, cluster.facts.partitions))
            replica.put_clearance(batch, partition)
        for seat in seats:
            given.setdefault(seat.partition, {})[seat.seat] = (NOBODY, seat.k + 1)
            identity.put_given(batch, seat.partition, seat.seat, NOBODY, seat.k + 1)
        if seats:
            self.runner.component(CorruptionRepair).begin_epoch()
            modes = {seat.partition: (MODE_NONE, b"") for seat in seats}
            cluster.change_own(batch, dropped=seats, given=given, modes=modes)
            self.runner.trace("seats.given-up", partitions=len(modes), count=len(seats))
        else:
            cluster.write(batch)
        for partition in partitions:
            replica.cleared(partition)
        for left in self._left.values():
            left.difference_update(partitions)

    def _forget_unreadable_hints(self, partition: int) -> None:
        """Delete the records of a partition that are kept as hints but cannot be read."""
        cluster = self.cluster
        start, end = partition_range(partition, cluster.facts.partitions)
        for target in sorted(cluster.replica.hints.pending):
            for page in walk(cluster.store, Family.HINTS, target + start, target + end, limit=256):
                for key in (pointer.removeprefix(target) for pointer, _ in page):
                    try:
                        cluster.store.get(key)
                    except CorruptRecordError:
                        cluster.replica.forget(key)


def _corrupt_at(peer: Peer, status: messages.StatusReport) -> set[int]:
    """Return the partitions that *peer* has in corrupt files, from its response to STATUS.

    Raises:
        DynafastError: the peer is giving partitions up itself.
    """
    corrupt = status.get("corrupt", {})
    if corrupt.get("giving_up"):
        raise DynafastError(f"{peer.name} is replacing a corrupt file too")
    return set(corrupt.get("partitions", ()))
