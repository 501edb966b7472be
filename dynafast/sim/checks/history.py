"""The history of each key: what clients asked and were told. `judge` checks it, and `excuses` has the exceptions.

Each write has an index within its key. So a set of writes is an integer with one bit for each, such as the writes that
a write has *seen*. A write has seen what its client was shown, and not what its context covers besides: a false context
is one of the bugs that the checks look for.

Terms: a write is *acknowledged* when its client was told ok. An answer is *strict* when it rests on seats alone, not on
fallbacks.
"""

from bisect import bisect
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial

from dynafast._ext.clock import from_ms
from dynafast._ext.data.record import Record, name_of, open_context
from dynafast.protocol.limits import STAMP_LEAD_MAX_MS
from dynafast.sim.checks.clocks import ClockWatch
from dynafast.sim.checks.losses import Context, Losses, context_of
from dynafast.sim.checks.writes import Deletion, Dot, Write, and_seen
from dynafast.sim.machines.world import MS

ALL = -1  # the set of all writes


class Kind(StrEnum):
    """How clients use a key."""

    SET = "set"  # clients read, add their element to the union, write
    REGISTER = "register"  # clients read and write something new
    CART = "cart"  # registers that are deleted and created again
    BLIND = "blind"  # writes without a context, and reads that resolve
    NEWEST = "newest"  # overwriting writers: the newest wins
    SESSION = "session"  # overwrites, deletes without a context and touches, and a few other writes among them


class ViolationError(Exception):
    """An invariant does not hold."""

    def __init__(self, invariant: str, detail: str, history: KeyHistory | None = None) -> None:
        super().__init__(invariant, detail, history)  # all arguments, so that the error can be pickled
        self.invariant = invariant
        self.detail = detail
        self.history = history

    def __str__(self) -> str:
        return f"{self.invariant}: {self.detail}"


class _Dots:
    """The known dots of one actor, by counter.

    ``masks[n]`` is the set of the writes of the first *n* dots. ``gone[n]`` is the set of the deletes among these, with
    the writes that the deletes have seen.
    """

    __slots__ = ("counters", "gone", "masks", "writes")

    def __init__(self) -> None:
        self.counters: list[int] = []
        self.writes: list[Write] = []
        self.masks = [0]
        self.gone = [0]

    def add(self, counter: int, write: Write) -> None:
        place = bisect(self.counters, counter)
        self.counters.insert(place, counter)
        self.writes.insert(place, write)
        del self.masks[place + 1 :], self.gone[place + 1 :]
        for write in self.writes[place:]:
            self.masks.append(self.masks[-1] | write.bit)
            self.gone.append(self.gone[-1] | (write.bit | write.seen if write.value is None else 0))


@dataclass(slots=True, frozen=True)
class Reading:
    """A get that has begun, with what was acknowledged by then.

    Attributes:
        started_ns: when it began.
        must: the set of writes that it must know.
        gone: the set of writes that were replaced, and must not come back.
        dead: dots that were replaced, and must not come back: actor -> counter.
    """

    started_ns: int
    must: int
    gone: int
    dead: dict[int, int]


@dataclass(slots=True, frozen=True)
class Shown:
    """What an answer showed to its client, who may base the next write on it.

    Attributes:
        context: as the client got it.
        covers: what the context covers: actor -> counter.
        seen: the set of writes that the client has seen now, directly or through others.
        values: the values of these versions; deletes have none.
        expiries: the write of each version that a get has shown, with its expiry.
    """

    context: bytes | None
    covers: dict[int, int]
    seen: int
    values: tuple[bytes, ...]
    expiries: dict[Write, int] = field(default_factory=dict)


NOTHING = Shown(None, {}, 0, ())


class KeyHistory:
    """Everything that clients asked and were told about one key.

    In a cluster with regions, only the responses in the key's *region* can be strict. Those in other regions get the
    guarantees of a partition. Each region has its share of the keys.
    """

    def __init__(
        self, key: bytes, kind: Kind, cluster: bytes, *, ordered: bool, clocks: ClockWatch, region: int = 0
    ) -> None:
        self.key = key
        self.region = region
        self.remote = 0  # the set of writes that were made in other regions
        self.kind = kind
        self.clocks = clocks
        self.ordered = ordered  # whether any two write quorums meet, so that overwrites have an order
        self.cluster = cluster
        self.writes: list[Write] = []
        self.by_id: dict[bytes, Write] = {}
        self.by_dot: dict[Dot, Write] = {}
        self._actors: dict[int, _Dots] = {}
        self.acked = 0  # the set of acknowledged writes
        self.strict = 0  # the set of strictly acknowledged writes
        # What strictly acknowledged writes cover. A new dict takes its place: readings keep the old one.
        self.dead: dict[int, int] = {}
        self.buried: dict[int, int] = {}  # what any acknowledged writes cover
        self.gone = 0  # writes that a strictly acknowledged one has seen, and so replaced, whatever their dots
        self.gone_at_last = 0  # writes that any acknowledged one has seen
        self.deletions: list[Deletion] = []
        self._stored_time = 0  # the latest time of any node when it stored an overwrite. Later ones may rank above it
        self._overwrites_at: dict[str, int] = {}  # replica -> the set of overwrites that it has stored
        self.drifted_ns = -1  # when `drift` was last called
        self.losses = Losses()
        self.reached: dict[str, Context] = {}  # machine -> all that its records of this key have ever covered
        self._story: list[tuple[int, Callable[[], str]]] = []

    @property
    def now(self) -> int:
        """The true time in nanoseconds."""
        return self.clocks.world.now

    def note(self, line: Callable[[], str]) -> None:
        """Add a line to the history of this key.

        *line* is called only when somebody reads the story. So it may depend only on values that never change.
        """
        self._story.append((self.now, line))

    def __getstate__(self) -> dict[str, object]:
        """Return the state for another process, with the lines of the story as text: functions cannot be pickled."""
        story = [(now_ns, partial(str, line())) for now_ns, line in self._story]
        return {**self.__dict__, "_story": story, "clocks": None}

    @property
    def lines(self) -> list[str]:
        """The story of this key, as lines to print."""
        return [f"{now_ns / MS:12.3f} ms  {line()}" for now_ns, line in self._story]

    # ---- writes

    def begin_write(
        self,
        id: bytes,
        value: bytes | None,
        basis: Shown,
        *,
        overwrite: bool,
        client: str,
        ttl_ns: int = 0,
        region: int = 0,
    ) -> Write:
        """Note that a client is about to send a write."""
        write = Write(len(self.writes), id, value, basis.covers, basis.seen, self.now, overwrite, ttl_ns=ttl_ns)
        write.follows = self.strict if self.ordered else 0
        write.region = region
        if region != self.region:
            self.remote |= write.bit
        if ttl_ns:
            write.offset_ns = self.clocks.lowest(self.now)
        self.writes.append(write)
        self.by_id[id] = write
        self.note(lambda: _told(write, client))
        return write

    def end_write(self, write: Write, outcome: str, *, unsure: bool = False) -> None:
        """Note that a write was not answered with ok. *unsure*: its outcome is unknown; else nothing was done."""
        write.outcome = outcome
        write.unsure, write.refused = unsure, not unsure
        self.note(lambda: f"w{write.index} {outcome}")

    def acknowledge(self, write: Write, dot: Dot, time: int, *, strict: bool) -> None:
        """Note that a write was answered with ok."""
        self.know(write, dot)
        write.outcome = "ok"
        write.acked_ns = self.now
        write.time = max(write.time, time)
        write.told = max(write.told, time, self.clocks.fastest_system_time())
        self.acked |= write.bit
        self.note(lambda: f"w{write.index} ok dot={dot[0]:016x},{dot[1]} {'strict' if strict else 'sloppy'}")
        self.buried = joined(self.buried, write.covers)
        self.gone_at_last |= write.seen
        if not strict or write.started_ns <= self.drifted_ns:
            write.follows = write.met = 0
        if strict:
            self.strict |= write.bit
            self.dead = joined(self.dead, write.covers)
            self.gone |= write.seen

    def retract(self, lost: list[Write], outcome: str = "lost with its region") -> None:
        """Note that some acknowledged writes may be gone. Each now counts as one with an unknown outcome."""
        for write in lost:
            self.end_write(write, outcome, unsure=True)
            self.acked &= ~write.bit
            write.acked_ns = 0
        if self.strict & ~self.acked:
            self.drift()
        self.deletions = [deletion for deletion in self.deletions if deletion.tombstone not in lost]
        self.buried, self.gone_at_last = {}, 0
        for write in self.writes:
            if write.acked_ns:
                self.buried = joined(self.buried, write.covers)
                self.gone_at_last |= write.seen

    def forget_ranks(self, host: str) -> None:
        """Note that a machine need not remember the overwrites that it has stored, since its disk has lost data."""
        self._overwrites_at.pop(host, None)

    def stored(self, record: Record, host: str, time: int, *, keeps_ranks: bool) -> None:
        """Note the copies of writes in a record that a node has stored. *time* is the one by which it orders writes.

        A copy takes effect when its dot first appears. But all retries have one dot, so that counts once on each host.
        A node *keeps_ranks* if it is one of the key's own replicas.
        """
        self.reached[host] = joined(self.reached.get(host, {}), context_of(record))
        overwrites = self._overwrites_at.get(host, 0) if keeps_ranks else 0
        if time < record.top_stamp() <= time + from_ms(STAMP_LEAD_MAX_MS):  # a client has overestimated its distance
            time = record.top_stamp()
        for (actor, counter, _, id, _), end in zip(record.versions, record.expiries, strict=True):
            if (write := self.by_id.get(id)) is None:
                continue
            write.ends.add(end)
            if not write.acked_ns:
                write.met |= overwrites & ~self.remote
            if write.overwrite and keeps_ranks:
                overwrites |= write.bit
            copy = (actor, counter), host if actor == name_of(id) else ""
            if copy not in write.copies:
                write.copies.add(copy)
                write.stored_ns = self.now
                self.clocks.refresh()
                # Overwrites may inherit its rank, which an unverified node may have taken from its system clock.
                self._stored_time = max(self._stored_time, min(write.rank, self.clocks.fastest_system_time()))
                if write.overwrite or not self.clocks.is_calm(write.started_ns):
                    write.stored_time = self._stored_time = max(self._stored_time, time + from_ms(2))
        self._overwrites_at[host] = overwrites

    def begin_touch(self, id: bytes, basis: Shown, client: str, ttl_ns: int) -> None:
        """Note that a client is about to change the expiry of the versions that it was shown.

        That also applies to a sibling which it took for expired, if another touch has extended that one meanwhile.
        """
        earliest_ns = self.now + self.clocks.lowest(0) + ttl_ns
        for write, end in basis.expiries.items():
            self.by_id[id] = write  # a node that wrote the value again would give it this id
            if not write.touched:
                write.touched, write.earliest_ns = True, earliest_ns
            write.touched_ns.setdefault(end, self.now)
        covered, _ = self.covered_by(basis.covers)
        for write in self.writes:
            if write.touched and (write in basis.expiries or write.bit & covered & ~basis.seen):
                write.earliest_ns = min(write.earliest_ns, earliest_ns)
        self.note(lambda: f"{client} touches {members(sum(one.bit for one in basis.expiries))} ttl={ttl_ns // MS}")

    def acknowledge_touch(self, basis: Shown, *, strict: bool) -> None:
        """Note that a touch was answered with ok: the expiries that its client had read are over.

        Among siblings, one may have expired between the read and the touch.
        """
        now = self.clocks.latest_time()
        for write, end in basis.expiries.items():
            is_extended = len(basis.expiries) == 1 or not 0 < end <= now
            is_only_copy = len(write.dots) == 1 and write.acked_ns and not write.resent
            if is_extended and is_only_copy:
                write.extended.setdefault(end, (self.now, strict))
        self.note(lambda: f"touch ok {'strict' if strict else 'sloppy'}")

    def drift(self) -> None:
        """Note that no seat has everything any more that was acknowledged until now: strict reads may miss it."""
        self.note(lambda: "the last seat that had all is lost")
        self.strict, self.gone, self.dead = 0, 0, {}
        self.drifted_ns = self.now
        for deletion in self.deletions:
            deletion.strict = False

    def know(self, write: Write, dot: Dot) -> None:
        """Note that a dot belongs to a write; check that it belongs to no other."""
        other = self.by_dot.get(dot)
        if other is None:
            self.by_dot[dot] = write
            write.dots.append(dot)
            self._actors.setdefault(dot[0], _Dots()).add(dot[1], write)
        elif other is not write:
            raise ViolationError(
                "dots-unique", f"dot {dot[0]:016x},{dot[1]} is of w{other.index} and of w{write.index}", self
            )

    # ---- reads

    def begin_read(self) -> Reading:
        """Note that a client is about to send a get."""
        return Reading(self.now, self.strict, self.gone, self.dead)

    def without(self, reading: Reading, spared: int) -> Reading:
        """Return a reading that need not reflect the writes in the set *spared*."""
        must, gone, dead = reading.must & ~spared, 0, dict[int, int]()
        for write in self.writes:
            if write.bit & must & self.strict:
                gone, dead = gone | write.seen, joined(dead, write.covers)
        return Reading(reading.started_ns, must, gone, dead)

    def note_read(self, reading: Reading, found: list[Write], *, strict: bool, client: str) -> None:
        """Note what a get has shown."""
        began_ns = reading.started_ns
        self.note(lambda: f"{client} get from {began_ns / MS:.3f} found {_listed(found, strict=strict)}")

    def note_names(self, context: bytes) -> None:
        """Note the writes that a context names. No disk shows one that was replaced within its own group commit."""
        for write in self.writes:
            if not (write.took_effect or write.refused):
                write.named = name_of(write.id).to_bytes(8, "big") in context

    def covered_by(self, covers: dict[int, int]) -> tuple[int, int]:
        """Return the set of writes that a context covers, and that of its deletes with all that they have seen."""
        covered = deleted = 0
        for actor, counter in covers.items():
            if (dots := self._actors.get(actor)) is not None:
                place = bisect(dots.counters, counter)
                covered |= dots.masks[place]
                deleted |= dots.gone[place]
        return covered, deleted

    def deleted(self) -> int:
        """Return the set of the deletes that have taken effect, and of all writes that they have seen."""
        return and_seen(write for write in self.writes if write.value is None and write.took_effect)


def opened(context: bytes, key: bytes, cluster: bytes) -> dict[int, int]:
    """Return what a context covers, as ``{actor: counter}``."""
    return {actor: counter for actor, counter, _ in open_context(context, key, cluster)}


def joined(one: dict[int, int], two: dict[int, int]) -> dict[int, int]:
    """Return the larger counter of each actor."""
    return one | {actor: counter for actor, counter in two.items() if counter > one.get(actor, 0)}


def members(mask: int) -> str:
    """Return the writes of a set as text."""
    return "{" + " ".join(f"w{index}" for index in range(mask.bit_length()) if mask >> index & 1) + "}"


def _told(write: Write, client: str) -> str:
    shown = "delete" if write.value is None else f"put {write.value[:24]!r}"
    if write.ttl_ns:
        shown += f" ttl={write.ttl_ns // MS}"
    return f"{client} w{write.index} {shown} having seen {members(write.seen)} {'overwrite' * write.overwrite}"


def _listed(found: list[Write], *, strict: bool) -> str:
    return (" ".join(f"w{write.index}" for write in found) or "nothing") + (" " if strict else " not strict")
