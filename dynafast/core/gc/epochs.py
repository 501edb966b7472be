"""The rules by which all members enter a new GC epoch, and how often. Barriers and collections by key share them."""

from xxhash import xxh3_64_intdigest

from dynafast._ext.codec import dumps
from dynafast._ext.request.view import Peer
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.core.cluster.versions import changes_of
from dynafast.errors import DynafastError, RefusedError, RequestError, StoreError
from dynafast.protocol import is_uint
from dynafast.protocol.backoff import Backoff

# The least pause between two epochs. It doubles with each failure in a row.
PAUSE_NS = Backoff(200_000_000, 6_400_000_000)
# Up to this much is added to a pause, so that two leaders do not keep colliding.
JITTER_NS = 800_000_000
# On a slow network a retry is costly, so epochs are this many round trips apart.
SPACING_TRIPS = 30
SPACING_MAX_NS = 30_000_000_000


class EpochPacer:
    """Says how long a leader waits between two GC epochs, since each epoch makes the writes in flight retry.

    A leader always waits for the *pause*. It also waits for the *spacing*, unless its garbage is piling up.

    Attributes:
        failures: how many attempts in a row have failed. The leader counts them.
    """

    def __init__(self, runner: BackgroundRunner) -> None:
        self._runner = runner
        self._trip_ns = 0
        self.failures = 0

    def end_of_pause_ns(self, *, backs_off: bool = True) -> int:
        """Return when a pause that begins now ends. If it *backs_off*, failures lengthen it."""
        least_ns = PAUSE_NS.pause(self.failures if backs_off else 0)
        return self._runner.now_ns + least_ns + self._runner.random64() % JITTER_NS

    def spacing_ns(self, asked_ns: int, *, leaders: int = 1) -> int:
        """Return the spacing after an attempt that began at *asked_ns*, if so many *leaders* each need their own."""
        before_ns = self._trip_ns
        self._trip_ns = self._runner.now_ns - asked_ns
        # One slow round trip may be due to a stall, so the faster of the last two counts.
        return min(SPACING_TRIPS * leaders * min(before_ns, self._trip_ns), SPACING_MAX_NS)


def is_view_current(cluster: ClusterState) -> bool:
    """Whether this node knows the same `verifiers` as any other with the same member entries."""
    return cluster.is_current


def view_hash(cluster: ClusterState) -> int:
    """Return a hash of everything that decides who is a member and who serves which seats. A restart changes it too.

    While the view lags behind the entries, no other node has the same hash. Milestones do not count.
    """
    rows: list[object] = [] if is_view_current(cluster) else [cluster.own.id]
    if cluster.facts.primary is not None:
        rows.append(len(cluster.facts.regions))
    for id, entry in sorted(cluster.membership.entries.items()):
        shown = cluster.own if id == cluster.own.id else entry
        rows.append([id, shown.generation, changes_of(shown), shown.status.value])
    return xxh3_64_intdigest(dumps(rows))


def verifiers(cluster: ClusterState, partition: int) -> list[Peer]:
    """Return the owners and targets of a partition. They verify its pages; all other members report at the barrier.

    Nodes with the same `view_hash` must agree on this list, or a member might neither verify nor report. So this cannot
    use `View.extras`, which lacks the targets whose disks this node believes to be nearly full.
    """
    targets = [cluster.peers[id] for id in cluster.targets(partition)]
    return list(dict.fromkeys([*cluster.view.holders[partition], *targets]))


def check_view(cluster: ClusterState, view: object) -> None:
    """Raise RefusedError unless this node's `view_hash` equals the leader's *view*."""
    if view != view_hash(cluster):
        raise RefusedError(f"{cluster.own.name} has a different view of the members or seats", code="view-differs")


def check_new(cluster: ClusterState, epoch: int) -> None:
    """Raise RefusedError if this node is at *epoch* already, since it may have sent old values under it."""
    if epoch <= (own := cluster.replica.epoch):
        raise RefusedError(f"{cluster.own.name} is at GC epoch {own}", {"round": own}, code="stale-round")


def enter(cluster: ClusterState, epoch: int, view: int) -> None:
    """Raise this node's GC epoch to *epoch*, so that it refuses all frames from earlier epochs.

    The caller must use `Milestones.once_known` before it tells the leader. Raises RefusedError or StoreError.
    """
    check_view(cluster, view)
    check_new(cluster, epoch)
    if not cluster.clock.accepts_epoch(epoch):
        raise RefusedError(f"the GC epoch is far ahead of {cluster.own.name}'s clock", code="future-time")
    cluster.replica.raise_epoch(epoch)


def catch_up(cluster: ClusterState, error: DynafastError | None) -> None:
    """Adopt the epoch of a member that has refused a lower one, so that the next attempt exceeds it."""
    if isinstance(error, RequestError) and error.code == "stale-round":
        epoch = error.details.get("round")
        if is_uint(epoch) and epoch < 2**63:
            cluster.follow_epoch(epoch)


def obstacle(task: BackgroundTask) -> str | None:
    """Return why this node cannot begin a new epoch now, or None."""
    cluster, runner = task.cluster, task.runner
    if runner.requests.draining:
        return "this node is stopping"
    if not cluster.clock.verified:
        return "the clock of this node is not verified"
    if not is_view_current(cluster):
        return "the members have just changed"
    for entry in cluster.membership.members():
        if entry.id != cluster.own.id and not cluster.peers[entry.id].usable:
            return f"{entry.name} cannot be reached"
        if runner.progress.flows[entry.id].pauses_gc:
            return f"{entry.name} is moving records over a narrow link"
    if runner.now_ns < runner.progress.pauses_gc_until_ns:
        return "this node is moving records over a narrow link"
    return None


def follow_refusal(cluster: ClusterState, error: DynafastError | None, before: int) -> int:
    """Return the peer's GC epoch if it refused a frame because the frame's epoch was lower, else 0.

    Usually the barrier or collection that began the epoch soon reaches this node too, and the frames sent after that
    are accepted. If a second frame is refused because of the same epoch, this node raises its own epoch to match. That
    barrier or collection then fails, since this node cannot agree to it any more.

    Args:
        cluster: the state of this node.
        error: the error in the peer's response, or None.
        before: what this function returned for the last refused frame.
    """
    if not (isinstance(error, RequestError) and error.code == "stale-round"):
        return 0
    number = error.details.get("round")
    if not is_uint(number):
        return 0
    if number == before and number > cluster.replica.epoch:
        try:
            cluster.follow_epoch(number)
        except StoreError as refused:  # tried again with the next refusal
            cluster.trace("store.refused", what="round number", error=str(refused))
    return number
