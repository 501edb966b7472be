"""The state of each transfer to this node, and when its next step runs. `receiver` has the order of the steps."""

from collections import Counter, deque
from collections.abc import Callable, Generator
from enum import Enum
from functools import partial

from dynafast.core.background.conversation import Conversation, Conversations
from dynafast.core.background.runner import BackgroundRunner
from dynafast.core.cluster.seats import Seat
from dynafast.core.cluster.state import ClusterState
from dynafast.core.repair.sync import Passed
from dynafast.errors import DynafastError
from dynafast.protocol.backoff import Backoff

RETRY_NS = Backoff(100_000_000, 2_000_000_000)
BULK_MAX = 8
URGENT_MAX = 32  # mostly claims, each of which waits for several syncs
PAGE_MS = 30_000  # for a page: the donor may be throttled, and serve other nodes too
BATCHES_MAX = 16  # in flight for one step and one peer


class Step(Enum):
    """What a transfer does next. ``status`` shows the values."""

    CLEAR = "starting"
    COMPARE = "comparing Merkle trees"
    STREAM = "about to stream"
    PULL = "about to pull recent writes"
    ASK = "waiting for a seat"
    CONFIRM = "asking for consent"
    SERVE = "taking its seat"


Steps = Generator[Step, bool]  # is told after each step whether this node has caught up with its source


class Transfer:
    """The transfer of one partition to this node."""

    def __init__(self, partition: int, steps: Callable[[Transfer], Steps]) -> None:
        self.partition = partition
        self.is_cleared = False  # the range has no leftovers, and takes new writes
        self.needs_stream = True  # the partition is still to be copied as a whole, from its cursor on
        self.source: bytes | None = None  # the node that is compared with
        self.passed = Passed()
        self.seat: Seat | None = None  # the seat that this node serves after the last comparison
        self.giver: bytes | None = None  # the node that gave the seat; None: the seat is claimed
        self.donors: list[bytes] = []  # the nodes still to compare with before the seat is served
        self.claimed: Seat | None = None  # the seat for which this node has asked others for their consent
        self.consent_ns = 0  # when it last did
        self.busy = False  # a conversation or a sync is in flight for it
        self.queued: Conversations | None = None  # the pool in which it waits for a free conversation
        self.reason: str | None = None  # why it waits
        self.retry_ns = 0
        self._retries = 0
        self._plan = steps
        self.restart()

    @property
    def streamed(self) -> float:
        """The part of the first copy that has arrived, 0 to 1."""
        return self.passed.share if self.needs_stream else 1.0

    def restart(self, gift: Seat | None = None, giver: bytes | None = None) -> None:
        """Start again, without a seat or with a *gift*. What was copied stays."""
        self.seat, self.giver, self.donors = gift, giver, [] if giver is None else [giver]
        self.source = self.queued = None
        self._steps = self._plan(self)
        self.step = next(self._steps)
        if gift is not None and self.is_cleared:  # nobody serves the seat meanwhile
            self._hurry()

    def finish(self, step: Step, *, caught_up: bool = False) -> None:
        """Note that *step* has ended, and go to the next one, unless the transfer has restarted meanwhile."""
        self.skip(step, caught_up=caught_up)
        self._hurry()

    def skip(self, step: Step, *, caught_up: bool = False) -> None:
        """Do as `finish`, but let the backoff continue."""
        if step is self.step:
            self.step = self._steps.send(caught_up)

    def back_off(self, reason: str, now_ns: int) -> None:
        """Try again after a pause that doubles each time."""
        self.reason, self.retry_ns = reason, now_ns + RETRY_NS.pause(self._retries)
        self._retries += 1

    def _hurry(self) -> None:
        self.reason = self.queued = None
        self.retry_ns = self._retries = 0


class Scheduler:
    """Runs the steps that are due, and limits how many conversations they have at once.

    A handler gets at most `ClusterState.handover_size` transfers at a time, which bounds each message and each turn.

    Attributes:
        transfers: partition -> its transfer.
        handlers: which function carries out which steps, in order: a transfer can take several steps in one turn.
        bulk: the conversations that move records.
        urgent: short conversations, which must not wait behind the bulk ones.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        self._cluster = cluster
        self._runner = runner
        self.transfers: dict[int, Transfer] = {}
        self.handlers: list[tuple[set[Step], Callable[[list[Transfer]], None]]] = []
        self.bulk = Conversations(runner, BULK_MAX, response_ms=PAGE_MS)
        self.urgent = Conversations(runner, URGENT_MAX, urgent=True)
        self._batches = Conversations(runner, BATCHES_MAX, urgent=True)
        self._batch_counts: Counter[tuple[Step, bytes]] = Counter()  # in flight, for each step and peer
        self._due: deque[Transfer] = deque()  # of the pass in progress

    @property
    def is_fetching(self) -> bool:
        """Whether any transfer moves records, or waits for its turn to do so."""
        return any(transfer.step in (Step.STREAM, Step.PULL) for transfer in self.transfers.values())

    @property
    def is_in_pass(self) -> bool:
        """Whether transfers of the last `begin_pass` still wait for admission."""
        return bool(self._due)

    def begin_pass(self, transfers: list[Transfer], advance: Callable[[list[Transfer]], None]) -> None:
        """Call *advance* with each group of *transfers* once it is admitted. Seats that were given go first."""
        self._due.extend(sorted(transfers, key=lambda one: (one.giver is None, one.step.value, one.partition)))
        if self._due:
            self._runner.admission.run(partial(self._continue_pass, advance), awaited=self._due[0].giver is not None)

    def _continue_pass(self, advance: Callable[[list[Transfer]], None]) -> None:
        group = [self._due.popleft() for _ in range(min(self._cluster.handover_size, len(self._due)))]
        if self._due:
            self._runner.admission.later(partial(self._continue_pass, advance), awaited=self._due[0].giver is not None)
        idle = [one for one in group if one.queued is None and not one.busy]
        advance([one for one in idle if self.transfers.get(one.partition) is one])

    def advance(self, transfers: list[Transfer]) -> None:
        """Run the next steps of those *transfers* that still exist and do not back off."""
        now_ns = self._runner.now_ns
        due = [one for one in transfers if one.retry_ns <= now_ns and self.transfers.get(one.partition) is one]
        for steps, handler in self.handlers if due else ():
            if ready := [transfer for transfer in due if transfer.step in steps and not transfer.busy]:
                handler(ready)

    def admits(self, pool: Conversations, transfer: Transfer) -> bool:
        """Whether *pool* has a free conversation. If not, *transfer* queues for one, and ticks skip it meanwhile."""
        if pool.full:
            transfer.queued = pool
            pool.when_free(partial(self._dequeue, pool, transfer), first=transfer.giver is not None)
        return not pool.full

    def _dequeue(self, pool: Conversations, transfer: Transfer) -> None:
        if transfer.queued is pool:
            transfer.queued = None
            self.advance([transfer])

    def run(self, pool: Conversations, transfers: list[Transfer], conversation: Conversation) -> None:
        """Run a conversation about *transfers*. They are busy until it ends, and back off if it fails."""
        for transfer in transfers:
            transfer.busy = True
            transfer.reason = transfer.queued = None

        def done(error: DynafastError | None) -> None:
            for transfer in transfers:
                transfer.busy = False
                if error is not None:
                    transfer.back_off(str(error), self._runner.now_ns)
            # Nobody serves a seat between its gift and its taking: such a transfer does not wait for the next tick.
            self.advance([transfer for transfer in transfers if transfer.giver is not None])

        pool.start(conversation, done)

    def run_batches(
        self, by_peer: dict[bytes, list[Transfer]], talk: Callable[[bytes, list[Transfer]], Conversation]
    ) -> None:
        """Run one urgent conversation with each peer for its transfers, unless too many are in flight."""

        def batch(key: tuple[Step, bytes], transfers: list[Transfer]) -> Conversation:
            self._batch_counts[key] += 1
            try:
                yield from talk(key[1], transfers)
            finally:
                self._batch_counts -= Counter([key])

        for id, transfers in sorted(by_peer.items()):
            if self._batch_counts[key := (transfers[0].step, id)] < BATCHES_MAX:
                self.run(self._batches, transfers, batch(key, transfers))
