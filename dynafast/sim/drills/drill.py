"""The cluster of a drill: its users, what events can do with it, and the checks after the last event."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any

from dynafast.protocol import Op
from dynafast.sim.checks import upkeep
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.drills.users import ModelUsers
from dynafast.sim.faults.operators import RESPONSE_NS, OperatorRequest, enter, told
from dynafast.sim.machines.disk import record_of, stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND, World
from dynafast.sim.options import Options
from dynafast.sim.run import Simulation
from dynafast.sim.workloads.feed import Follower

NOTICED_S = 7  # by then, nodes have given up a peer that does not respond
CALM_S = 1  # before each event
BRIEF_NS = 10 * SECOND  # a value that expires within this time after the last event is garbage too
COLLECTED_NS = 70 * SECOND

# The node to which it is sent, its operation, and its fields.
type RawRequest = tuple[Host, Op, list[Any]]
type DrillEvent = Callable[[Drill, Random], None]


class Drill(Simulation):
    """A cluster that meets some *events*, and after its final checks the *last_events*.

    Attributes:
        users: they work throughout, unless an event pauses them.
    """

    def __init__(
        self,
        options: Options,
        world: World,
        events: Mapping[str, DrillEvent],
        last_events: Mapping[str, DrillEvent],
        name: str = "",
    ) -> None:
        super().__init__(options, world, name)
        self.users: ModelUsers
        self._events = events
        self._last_events = last_events
        self._follower = Follower(self, "all")
        self._rng = world.random(f"drill/{name}")
        self._resets_clocks = True

    def phases(self) -> Sequence[Callable[[], None]]:
        """See `Simulation`."""
        return (self.set_up, self.converge, self._meet_events, self._check_end, partial(self._meet, self._last_events))

    def _meet_events(self) -> None:
        self.users = ModelUsers(self)
        self.users.start()
        self.world.after(CALM_S * SECOND, self._follower.start, lambda _page: SECOND)
        self._meet(self._events)

    def _meet(self, events: Mapping[str, DrillEvent]) -> None:
        for name, event in events.items():
            self.wait(self.unrest)
            self.run_for(CALM_S)
            self.world.trace(f"fault {name}")
            self.faults[name] += 1
            try:
                event(self, self.world.random(f"event/{name}"))
            except ViolationError as error:
                raise ViolationError(error.invariant, f"during {name}: {error.detail}", error.history) from error

    def _check_end(self) -> None:
        self.wait(self.unrest)
        self.users.stop()
        self.converge()
        self._follower.catch_up()
        self._follower.stop()
        self.run_for(BRIEF_NS / SECOND)
        self.wait(partial(self._garbage, self.time), COLLECTED_NS, "garbage-goes", every_ns=SECOND)
        self.wait(self._traffic, invariant="traffic-ends")
        self.check_derived()
        upkeep.check_nothing_remains(self)
        upkeep.check_status(self)

    def _garbage(self, by: int) -> str | None:
        for host in self.hosts:
            for key, data in host.disk.objects().items():
                if record_of(data).expiry() < by:
                    return f"{host.name} keeps a record of {key[8:]!r} that has no value"
        return None

    # ---- what events use

    def run_for(self, seconds: float) -> None:
        """Let virtual time pass."""
        self.world.run(self.world.now + int(seconds * SECOND))

    def until(self, condition: Callable[[], object], what: str, invariant: str, limit_s: int = 60) -> None:
        """Wait for a condition. If it does not come true in time, violate *invariant*. *what* describes it."""
        self.wait(lambda: None if condition() else f"expected that {what}", limit_s * SECOND, invariant)

    def besides(self, *hosts: Host) -> list[Host]:
        """Return all other machines of the cluster."""
        return [host for host in self.hosts if host not in hosts]

    def replicas(self, key: bytes) -> list[Host]:
        """Return the machines that serve a stored key, its home first."""
        by_id = {host.id: host for host in self.hosts}
        return [by_id[peer.id] for peer in self.running[0].node.cluster.view.holders[self.partition(key)]]

    def storing(self, keys: Iterable[bytes]) -> list[str]:
        """Return the names of the machines that have a record of any of some stored keys."""
        wanted = set(map(stored_as, keys))
        return [host.name for host in self.hosts if wanted.intersection(host.disk.object_keys())]

    def new_keys(self, count: int) -> list[bytes]:
        """Return keys that nobody has used."""
        return [b"event/" + self._rng.randbytes(4).hex().encode() for _ in range(count)]

    def put(self, at: Host, key: bytes, value: bytes | None, **options: object) -> RawRequest:
        """Return a request that overwrites an ordinary key."""
        return at, Op.PUT, [key, value, None, self._rng.randbytes(16), {"overwrite": True, **options}]

    def change(self, at: Host, key: bytes, action: str, argument: object = None, **options: object) -> RawRequest:
        """Return a request that reads or changes an atomic key."""
        return at, Op.CHANGE, [key, action, argument, None if action == "get" else self._rng.randbytes(16), options]

    def send(self, requests: Iterable[RawRequest]) -> list[Any]:
        """Send requests at the same time, without retries, and return their responses. A missing one is None."""
        requests = list(requests)
        responses: dict[int, Any] = {}
        for number, (at, op, fields) in enumerate(requests):
            OperatorRequest(self, at, op, fields, partial(responses.__setitem__, number))
        waits = "a request waits"
        self.wait(lambda: waits if len(responses) < len(requests) else None, 2 * RESPONSE_NS, every_ns=5 * MS)
        return [responses[number] for number in range(len(requests))]

    def expect(
        self, invariant: str, outcomes: str, requests: Iterable[RawRequest], *, is_invalid: bool = False
    ) -> list[Any]:
        """Do as `send` for requests that must each end with one of the *outcomes*: ``ok``, or codes of errors.

        Only if a request *is_invalid* may a node call it malformed.
        """
        requests = list(requests)
        self.expects_invalid = is_invalid
        responses = self.send(requests)
        self.expects_invalid = False
        for (at, op, fields), response in zip(requests, responses, strict=True):
            if told(response) not in outcomes.split():
                detail = f"{op.name} {fields!r:.200} at {at.name} ends with {response!r:.300}, not as {outcomes}"
                raise ViolationError(invariant, detail)
        return responses

    def part(self, ones: Sequence[Host], others: Sequence[Host]) -> None:
        """Separate two groups of machines until `Network.unblock_all`."""
        for one in ones:
            for other in others:
                self.network.block(one.name, other.name)
                self.network.block(other.name, one.name)

    def regrow(self) -> None:
        """Let machines join until the cluster has its first size again."""
        for _ in range(self.options.nodes - len(self.hosts)):
            host = self.make_host()
            self.changing.append(host)
            enter(self, host, None, change=host)
        self.wait(self.unrest)
