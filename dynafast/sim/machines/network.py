"""The network of the simulator: wires that carry bytes in order, with delays, under faults.

A wire is one TCP connection, and has two ends. What one end sends reaches the other in order, whole or in pieces, or
not at all once the wire is cut. Each end is told separately that the wire is gone. If the machine at one end loses
power, the other end is not told.
"""

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from dynafast._ext.sim.wires import End, Wires
from dynafast.shell.stalling import NOT_SENT_MAX
from dynafast.sim.machines.world import MS, SECOND, US, World

DIAL_TIMEOUT_NS = 2 * SECOND
REDIS_CLIENTS = "redis"  # owners at this place connect to the port of ``--resp``
REGIONS = ("east", "west", "south")


class Owner(Protocol):
    """A process, a client or an operator that has ends of wires, and is told what happens at them."""

    place: str  # where it runs, such as the name of a machine; faults block the way between two places

    def accepted(self, end: End) -> None:
        """Take the end of a wire that another owner has opened. Only nodes are connected to."""
        raise AssertionError(f"wire {end.number} leads to {self.place}")

    def received(self, end: End, data: bytes) -> None:
        """Handle bytes that have arrived."""

    def ended(self, end: End) -> None:
        """Handle the end of a wire. Called once for each end, and not after `Network.abandon`."""


Listener = Callable[[], Owner | None]  # returns the owner that accepts connections now, or None
Dialled = Callable[[End | None], None]  # gets the near end of a new wire, or None if it could not be opened


class Network(Wires):
    """All wires of a run, and the faults that strike them."""

    def __init__(self, world: World, *, latency_us: int, jitter_us: int, pieces: float) -> None:
        rng = world.random("network")
        super().__init__(world, rng, latency_ns=latency_us * US, jitter_ns=jitter_us * US, pieces=pieces)
        self.directory: dict[str, Any] = {}  # address -> the `Host` that has it
        self._count = 0
        self._regions: dict[str, str] = {}

    def full_for_ns(self, end: End) -> int:
        """Return for how long the socket at *end* takes no more of a large message, because its link is narrow."""
        rate = self.rates.get(end.owner.place) or self.rates.get(end.far.owner.place)
        return max(0, end.due_ns - self.world.now - NOT_SENT_MAX * SECOND // rate) if rate else 0

    # ---- regions

    def spread(self, distance_ms: int, apart: Sequence[str] = ()) -> None:
        """Put the places into three regions, which are *distance_ms* apart one way; east and west half of that.

        The places *apart* get a region each.
        """
        self._regions.update(zip(apart, REGIONS, strict=False))
        delays = {(one, other): distance_ms * MS * (one != other) for one in REGIONS for other in REGIONS}
        delays["east", "west"] = delays["west", "east"] = distance_ms * MS // 2
        self.distance_ns = lambda place, far: delays[self.region(place), self.region(far)]

    def separate(self, distance_ms: int) -> None:
        """Put *distance_ms* between the places that `locate` puts into different regions. All others are near."""
        regions = self._regions
        self.distance_ns = lambda one, other: (
            distance_ms * MS * (one in regions and other in regions and regions[one] != regions[other])
        )

    def locate(self, place: str, region: str) -> None:
        """Put a place into a region."""
        self._regions[place] = region

    def region(self, place: str) -> str:
        """Return the region of a place. Machines take turns by their numbers; all others are in the first."""
        if place not in self._regions:
            self._regions[place] = REGIONS[int(place[1:]) % len(REGIONS) if place[1:].isdecimal() else 0]
        return self._regions[place]

    # ---- wires

    def place_of(self, address: str) -> str:
        """Return the name of the machine that has *address*. One that no machine has leads to its host part."""
        return self.directory[address].name if address in self.directory else address.partition(":")[0]

    def listener(self, address: str) -> Owner | None:
        """Return the process that accepts connections at *address*, or None."""
        return self.directory[address].process if address in self.directory else None

    def connect(self, near: Owner, place: str, answer: Listener, done: Dialled) -> None:
        """Open a wire from *near* to *place*, and pass its near end to *done*, or None if nobody accepts there."""
        delay = self.delay(near.place, place)
        if (near.place, place) in self.blocked or (place, near.place) in self.blocked:
            self.world.after(DIAL_TIMEOUT_NS, done, None)
            return
        self.world.after(delay, self._arrive, near, answer, done, delay)

    def _arrive(self, near: Owner, answer: Listener, done: Dialled, delay: int) -> None:
        far = answer()
        if far is None:
            self.world.after(delay, done, None)
            return
        self._count += 1
        one, two = End(2 * self._count, near), End(2 * self._count + 1, far)
        one.far, two.far = two, one
        self.ends[one.number], self.ends[two.number] = one, two
        far.accepted(two)
        self.world.after(delay, done, one)

    def close(self, end: End) -> None:
        """Close the wire from this end. What was sent before still arrives."""
        if not end.open:
            return
        end.open = False
        if end.number not in self.ends:
            return
        if end.held or end.clogged or self.is_blocked(end):
            end.held.append(None)
        else:
            self.carry(end, None)

    def reset(self, end: End) -> None:
        """Cut the wire. What is under way is lost, and both owners are soon told."""
        for side in (end, end.far):
            self.ends.pop(side.number, None)
            side.held.clear()
            side.troubled_ns = self.world.now
            self.world.after(self.rng.randrange(1, 2 * self.latency_ns + self.jitter_ns + 2), self.finish, side)

    def abandon(self, end: End, *, silent: bool) -> None:
        """Take an end from an owner that is gone. With *silent*, the other end is not told."""
        end.far.troubled_ns = end.troubled_ns = self.world.now
        if not silent:
            self.close(end)
        end.open = False

    def wake(self, end: End) -> None:
        """Tell the other end that the wire is gone: the machine of this end, abandoned silently, is back."""
        if end.number in self.ends and end.far.open:
            self.ends.pop(end.number, None)
            self.ends.pop(end.far.number, None)
            self.world.after(self.latency_ns, self.finish, end.far)

    # ---- faults

    def block(self, source: str, target: str) -> None:
        """Let nothing flow from one place to another, until each `block` was taken back by an `unblock`."""
        self.blocked[source, target] = self.blocked.get((source, target), 0) + 1

    def unblock(self, source: str, target: str) -> None:
        """Take back one `block`. After the last one, what has waited flows."""
        left = self.blocked[source, target] - 1
        if left:
            self.blocked[source, target] = left
            return
        del self.blocked[source, target]
        for end in self.between(source, target):
            if end.held:
                self._release(end)

    def unblock_all(self) -> None:
        """Take back every `block`."""
        while self.blocked:
            self.unblock(*next(iter(self.blocked)))

    def between(self, source: str, target: str) -> list[End]:
        """Return the ends through which one place sends to another."""
        return [end for end in self.ends.values() if (end.owner.place, end.far.owner.place) == (source, target)]

    def clog(self, *ends: End) -> None:
        """Let nothing leave these ends until `unclog`."""
        for end in ends:
            end.clogged, end.troubled_ns = True, self.world.now

    def unclog(self, *ends: End) -> None:
        """Let these ends send again; what has waited leaves first."""
        for end in ends:
            end.clogged = False
            self._release(end)

    def troubled_since(self, end: End, since_ns: int) -> bool:
        """Whether a fault may have held up bytes of this wire since *since_ns*."""
        if end.number not in self.ends or not end.open or not end.far.open:
            return True
        return any(
            side.held or side.clogged or side.extra_ns or side.troubled_ns >= since_ns or self.is_blocked(side)
            for side in (end, end.far)
        )

    def _release(self, end: End) -> None:
        if end.clogged or self.is_blocked(end):
            return
        end.troubled_ns = self.world.now
        held, end.held = end.held, []
        for data in held:
            self.carry(end, data)
