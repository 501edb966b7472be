"""What a new node does to be admitted: whom it asks, what it sends, and when it gives up. May not: connect, or wait.

The messages of a join are in `dynafast.core.membership.join`.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from dynafast._ext.codec import FrameReader
from dynafast.core.cluster.compatibility import check_release
from dynafast.core.cluster.entries import Entry
from dynafast.core.cluster.identity import Identity
from dynafast.core.cluster.state import Trace
from dynafast.core.membership.join import asking, check_zone, enter, greeting, hello_in, inherit, response_in
from dynafast.errors import InvariantViolation, NotReachedError, PeerProtocolError, RefusedError
from dynafast.protocol import Next, meaning
from dynafast.storage.interface import Store

PATIENCE_NS = 30_000_000_000  # after this, no further attempt begins
TRY_NS = 5_000_000_000  # how long a seed may be silent
PAUSE_NS = 200_000_000  # each time all seeds have been asked
DYING_NS = 6_000_000_000  # for this long after a node has died, the members may still believe that it is alive


class Seeds[S]:
    """Chooses the seed to ask next, and when to stop asking.

    Args:
        seeds: addresses of members, in the order in which to ask them; at least one.
        now_ns: the time at which the node begins to ask.
    """

    def __init__(self, seeds: Sequence[S], now_ns: int) -> None:
        self._seeds = seeds
        self._begun_ns = now_ns
        self._asked = 0

    def next(self) -> tuple[int, S]:
        """Return how many nanoseconds to wait, and which seed to ask after that."""
        turn = self._asked % len(self._seeds)
        pause_ns = PAUSE_NS if self._asked and turn == 0 else 0
        self._asked += 1
        return pause_ns, self._seeds[turn]

    def is_over(self, now_ns: int) -> bool:
        """Return whether the node must give up: it has asked for `PATIENCE_NS`."""
        return now_ns - self._begun_ns >= PATIENCE_NS

    def may_pass(self, code: str, now_ns: int) -> bool:
        """Return whether to keep asking after a refusal with error code *code*, since its cause may be temporary."""
        if code == "unauthenticated":  # other seeds want the same certificate
            return False
        return meaning(code).then is not Next.GIVE_UP or (code == "alive" and now_ns - self._begun_ns < DYING_NS)


@dataclass(frozen=True, slots=True, kw_only=True)
class Newcomer:
    """A new node, and what its operator has asked for.

    Attributes:
        entry: the node's first entry.
        given: the settings that are not left at their defaults. The node may `inherit` the others.
        has_host: whether the operator has chosen the host. One that a supervisor gives its workers does not count.
        replace: the name of the dead member whose place the node takes, if any.
        replace_host: the dead host whose place the node's machine takes, if any.
        wishes: the settings that the cluster must have.
    """

    entry: Entry
    given: Collection[str]
    has_host: bool
    replace: str | None = None
    replace_host: str | None = None
    wishes: Mapping[str, object] = field(default_factory=dict)


class JoinAttempts[S]:
    """Asks one seed after another to admit a new node.

    For each attempt, a shell connects to the `next_seed`, and sends what `connected` returns. It passes what arrives
    to `receive`, and sends what that returns. Once the node `is_admitted`, the shell closes the connection, and calls
    `enter`. If `receive` raises, or the connection fails or is silent for `TRY_NS`, it calls `fail` and begins again.

    Args:
        newcomer: the node.
        seeds, now_ns: as for `Seeds`.
        trace: receives events.
    """

    def __init__(self, newcomer: Newcomer, seeds: Sequence[S], now_ns: int, trace: Trace) -> None:
        self._newcomer = newcomer
        self._seeds = Seeds(seeds, now_ns)
        self.trace = trace
        self._seed = seeds[0]
        self._reader = FrameReader()
        self._has_asked = False
        self._response: dict[str, Any] | None = None
        # Why each seed did not admit the node when it was last asked.
        self._problems: dict[str, str] = {}

    @property
    def is_admitted(self) -> bool:
        """Whether a seed has accepted the JOIN."""
        return self._response is not None

    def next_seed(self, now_ns: int) -> tuple[int, S]:
        """Return how many nanoseconds to wait, and the seed to connect to then. Raises NotReachedError to give up."""
        if self._seeds.is_over(now_ns):
            reasons = "; ".join(f"{seed}: {problem}" for seed, problem in self._problems.items())
            raise NotReachedError(f"could not join within {PATIENCE_NS / 1e9:.0f} s: {reasons}")
        pause_ns, self._seed = self._seeds.next()
        return pause_ns, self._seed

    def connected(self) -> bytes:
        """Return what to send first on a new connection."""
        self._reader = FrameReader()
        self._has_asked = False
        return greeting(self._newcomer.entry)

    def receive(self, data: bytes) -> bytes:
        """Take bytes from the seed, and return those to send, if any. Raises RefusedError or PeerProtocolError."""
        for message in self._reader.feed(data):
            if self._has_asked:
                self._response = response_in(message)
                if self.is_admitted:
                    break
            elif (hello := hello_in(message)) is not None:
                # A seed acts on a JOIN at once, so its release is checked first.
                check_release(hello)
                self._has_asked = True
                return self._request()
        return b""

    def _request(self) -> bytes:
        newcomer = self._newcomer
        return asking(
            newcomer.entry,
            replace=newcomer.replace,
            replace_host=newcomer.replace_host,
            wishes=newcomer.wishes,
            has_zone="zone" in newcomer.given,
            has_host=newcomer.has_host,
        )

    def fail(self, error: OSError | PeerProtocolError | RefusedError, now_ns: int) -> None:
        """End the present attempt. Raises *error* if it is a refusal that no other attempt would escape."""
        if isinstance(error, RefusedError) and not self._seeds.may_pass(error.code, now_ns):
            raise error
        seed = str(self._seed)
        if self._problems.get(seed) != str(error):
            self._problems[seed] = str(error)
            self.trace("join.waits", seed=seed, reason=str(error))

    def enter(self, store: Store, *, system_ms: int) -> tuple[Identity, Entry]:
        """Store what the seed has told, and return who the node is. Raises ConfigError or PeerProtocolError."""
        newcomer = self._newcomer
        response = self._response
        if response is None:
            raise InvariantViolation("a node would enter a cluster that has not admitted it")
        replaced = newcomer.replace or newcomer.replace_host
        entry = inherit(newcomer.entry, response, replace=replaced, given=newcomer.given)
        check_zone(entry, response)
        return enter(store, entry, response, system_ms=system_ms), entry
