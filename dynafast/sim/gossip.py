"""Measures gossip with many nodes: how long news takes to reach all of them, and how many bytes that costs.

Runs the real `Gossip` and `Membership` of every node, and the real codec for their messages. The other parts of a node
do not run. ``python -m bench gossip`` prints the results.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import cast

from dynafast._ext.codec import dumps, loads
from dynafast.core.background.agenda import Agenda
from dynafast.core.background.runner import BackgroundRunner
from dynafast.core.cluster.entries import Entry, Membership
from dynafast.core.cluster.identity import ClusterFacts
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.gossip import Gossip
from dynafast.protocol import Op, Status, messages
from dynafast.sim.bugs.patches import Function, nothing
from dynafast.sim.machines.world import MS, SECOND, World

DELAY_NS = MS
FRAME_SIZE = 16  # bytes that a frame adds to its content, about
LIMIT_NS = 120 * SECOND
QUIET_NS = 10 * SECOND


@dataclass(frozen=True, slots=True, kw_only=True)
class Study:
    """The result of a measurement. Figures of "a node" are means over all nodes.

    Attributes:
        nodes: the number of nodes.
        join_s: seconds until every node knew a node that had joined.
        rounds: how often a node sent its digests in that time.
        quiet_bytes: bytes that a node sends each second while there is no news.
        news_bytes: bytes that a node sent for the join, beyond these.
    """

    nodes: int
    join_s: float
    rounds: float
    quiet_bytes: float
    news_bytes: float


_FACTS = ClusterFacts(cluster=bytes(16), partitions=1, replicas=1, read_quorum=1, write_quorum=1)


class _Speaker:
    """The parts of a node that `Gossip` uses: stands for its `ClusterState` and `BackgroundRunner`, and for a peer."""

    news = ClusterState.news

    def __init__(self, world: World, entry: Entry, known: Iterable[Entry]) -> None:
        self.world = world
        self.own = entry
        self.facts = _FACTS
        self.membership = Membership([*known, entry])
        self.peers: list[_Speaker] = []
        self.link = self  # as a peer, it is always connected
        self.me = False
        self.admission = self
        self.agenda = Agenda()
        self.sent = 0
        self.rounds = 0
        rng = world.random(f"gossip/{entry.name}")
        self.random64 = lambda: rng.getrandbits(64)
        self.gossip = Gossip(cast(ClusterState, self), cast(BackgroundRunner, self))
        self.tick_ns = rng.randrange(40 * MS, 60 * MS)

    @property
    def now_ns(self) -> int:
        return self.world.now

    def linked_peers(self) -> list[_Speaker]:
        return self.peers

    def component(self, _kind: object) -> _Speaker:
        """Stand for the task `Incarnations` too, which `Gossip` tells that it has heard a peer."""
        return self

    def heard(self) -> None:
        """Do nothing; see `component`."""

    def absorb(self, piece: Callable[[], object]) -> None:
        """Stand for `Admission` too."""
        piece()

    def learn(self, entries: Iterable[Entry]) -> bool:
        if self.membership.merge(entries):
            self.gossip.hurry()
        return True

    def save_entries(self) -> None:
        """Do nothing, since there is no store."""

    ask_all = BackgroundRunner.ask_all

    def call(
        self, peer: _Speaker, request: messages.Gossip, _timeout_ms: int, done: Function = nothing, **_options: bool
    ) -> None:
        message = dumps([int(request.op), 1, request.message])
        self.sent += len(message) + FRAME_SIZE
        self.rounds += "digests" in request.message

        def arrive() -> None:
            answer = dumps([int(Op.OK), 1, peer.gossip.receive(loads(message)[2])])
            peer.sent += len(answer) + FRAME_SIZE
            self.world.after(DELAY_NS, lambda: done(loads(answer)[2], None))

        self.world.after(DELAY_NS, arrive)

    def tick(self) -> None:
        self.gossip.tick(self.world.now)
        self.world.after(self.tick_ns, self.tick)


def _entry(number: int) -> Entry:
    return Entry(
        id=number.to_bytes(8, "big"),
        name=f"n{number}",
        address=f"10.0.{number // 256}.{number % 256}:7411",
        weight=1,
        zone="default",
        host=f"n{number}",
        status=Status.UP,
        generation=1,
        version=1,
        seats=b"",
    )


def study(nodes: int, *, seed: int = 1) -> Study:
    """Measure a cluster of that many nodes. Each is connected with all others."""
    world = World(seed)
    entries = [_entry(number) for number in range(nodes)]
    speakers = [_Speaker(world, entry, entries) for entry in entries]
    for speaker in speakers:
        speaker.peers = [other for other in speakers if other is not speaker]
        world.after(speaker.tick_ns, speaker.tick)
    world.run(world.now + 2 * SECOND)  # the first rounds are over
    before = sum(speaker.sent for speaker in speakers)
    world.run(world.now + QUIET_NS)
    quiet = (sum(speaker.sent for speaker in speakers) - before) / nodes / (QUIET_NS / SECOND)
    newcomer = _Speaker(world, _entry(nodes), entries)
    newcomer.peers = list(speakers)
    for speaker in speakers:
        speaker.peers.append(newcomer)
    world.after(newcomer.tick_ns, newcomer.tick)
    newcomer.gossip.hurry()
    begun, before = world.now, sum(speaker.sent for speaker in speakers)
    rounds = sum(speaker.rounds for speaker in speakers)
    while world.now - begun <= LIMIT_NS and any(newcomer.own.id not in one.membership.entries for one in speakers):
        world.run(world.now + 20 * MS)
    join_s = (world.now - begun) / SECOND
    sent = (sum(speaker.sent for speaker in speakers) - before) / nodes
    rounds = sum(speaker.rounds for speaker in speakers) - rounds
    return Study(nodes=nodes, join_s=join_s, rounds=rounds / nodes, quiet_bytes=quiet, news_bytes=sent - quiet * join_s)
