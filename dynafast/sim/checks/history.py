"""The history of each key: what clients asked and were told, and the invariants that follow from it.

Each write has an index within its key. So a set of writes is an integer with one bit for each, such as the writes that
a write has *seen*. A write has seen what its client was shown, and not what its context covers besides: a false context
is one of the bugs that this module looks for.

Terms: a write is *acknowledged* when its client was told ok. An answer is *strict* when it rests on seats alone, not on
fallbacks.
"""

from bisect import bisect
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from itertools import zip_longest
from typing import Any

from dynafast._ext.clock import from_ms
from dynafast._ext.data.record import REPLACED_MAX_COUNT, Record, name_of, open_context
from dynafast.sim.checks.clocks import ClockWatch, offset_of
from dynafast.sim.checks.writes import (
    NOTICE_NS,
    Deletion,
    Dot,
    Write,
    beaten_by,
    may_lose_by_timestamp,
    may_win_against,
    outdated,
    over_before,
    unexplained,
)
from dynafast.sim.machines.world import MS

ALL = -1  # the set of all writes
CALM_NS = 30_000 * MS  # nodes follow each other's timestamps while their times differ by less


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

    def __init__(self, invariant: str, detail: str, history: "KeyHistory | None" = None) -> None:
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
        newest: when the latest acknowledged overwrite began.
    """

    started_ns: int
    must: int
    gone: int
    dead: dict[int, int]
    newest: int


@dataclass(slots=True, frozen=True)
class Shown:
    """What an answer showed to its client, who may base the next write on it.

    Attributes:
        context: as the client got it.
        covers: what the context covers: actor -> counter.
        seen: the set of writes that the client has seen now, directly or through others.
        values: the values of these versions; deletes have none.
        sole: if a get has shown one version, its write and its expiry.
    """

    context: bytes | None
    covers: dict[int, int]
    seen: int
    values: tuple[bytes, ...]
    sole: tuple[Write, int] | None = None


NOTHING = Shown(None, {}, 0, ())


class KeyHistory:
    """Everything that clients asked and were told about one key. Methods raise `ViolationError`."""

    def __init__(self, key: bytes, kind: Kind, cluster: bytes, *, ordered: bool, clocks: ClockWatch) -> None:
        self.key = key
        self.kind = kind
        self._clocks = clocks
        self._ordered = ordered  # whether any two write quorums meet, so that overwrites have an order
        self._cluster = cluster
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
        self.newest = 0  # when the latest strictly acknowledged write began
        self._deletions: list[Deletion] = []
        self._stored_time = 0  # the latest time of any node when it stored an overwrite. Later ones may rank above it
        self._drifted_ns = -1
        self.has_lost = False  # whether a disk has lost data. The fault budget protects versions, but not their touches
        self._story: list[tuple[int, Callable[[], str]]] = []

    @property
    def _now(self) -> int:
        return self._clocks.world.now

    def note(self, line: Callable[[], str]) -> None:
        """Add a line to the story of this key.

        *line* is called only when somebody reads the story. So it may depend only on values that never change.
        """
        self._story.append((self._now, line))

    def __getstate__(self) -> dict[str, object]:
        """Return the state for another process, with the lines of the story as text: functions cannot be pickled."""
        story = [(now_ns, partial(str, line())) for now_ns, line in self._story]
        return {**self.__dict__, "_story": story, "_clocks": None}

    @property
    def lines(self) -> list[str]:
        """The story of this key, as lines to print."""
        return [f"{now_ns / MS:12.3f} ms  {line()}" for now_ns, line in self._story]

    # ---- writes

    def begin_write(
        self, id: bytes, value: bytes | None, basis: Shown, *, overwrite: bool, client: str, ttl_ns: int = 0
    ) -> Write:
        """Note that a client is about to send a write."""
        write = Write(len(self.writes), id, value, basis.covers, basis.seen, self._now, overwrite, ttl_ns=ttl_ns)
        write.follows = self.strict if self._ordered else 0
        if ttl_ns:
            write.offset_ns = self._clocks.lowest(self._now)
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
        write.acked_ns = self._now
        write.time = max(write.time, time)
        write.told = max(write.told, time, self._clocks.fastest_system_time())
        self.acked |= write.bit
        self.note(lambda: f"w{write.index} ok dot={dot[0]:016x},{dot[1]} {'strict' if strict else 'sloppy'}")
        self.buried = joined(self.buried, write.covers)
        self.gone_at_last |= write.seen
        if not strict or write.started_ns <= self._drifted_ns:
            write.follows = 0
        if strict:
            self.strict |= write.bit
            self.dead = joined(self.dead, write.covers)
            self.gone |= write.seen
            if self._ordered and not may_lose_by_timestamp(write, self.writes):
                self.newest = max(self.newest, write.started_ns)
        if write.value is None and write.overwrite:
            removed = beaten_by(write, self.writes, calm=self._is_calm) & over_before(self.writes, write.started_ns)
            at_once = removed if strict and write.started_ns > self._drifted_ns else 0
            self._deletions.append(Deletion(self._now, removed, at_once))

    def acknowledge_empty_delete(self, reading: Reading, *, unasked: int, strict: bool, client: str) -> None:
        """Note that a delete without a context has succeeded without writing, since its *reading* found nothing.

        It must remove all earlier values, except one that came just before a partition was noticed, or whose W was no
        more than the *unasked* replicas. A value that it missed because of an expiry may return, as after any expiry.
        """
        began = reading.started_ns
        strict = strict and began > self._drifted_ns
        self.note(lambda: f"{client} delete since {began / MS:.3f} wrote nothing")
        earlier = over_before(self.writes, began) & sum(write.bit for write in self.writes if write.quorum > unasked)
        noticed = 0 if self.has_lost else over_before(self.writes, began - NOTICE_NS)
        earlier &= noticed | (reading.must if strict else 0)
        removed = unexplained(self.writes, earlier, self._over(self._now, began), calm=self._is_calm)
        borrowed = removed & ~self._unexplained(removed, 0, self._now, began)
        self._deletions.append(Deletion(self._now, removed, removed if strict else 0, borrowed))

    def tail_lost(self) -> None:
        """Note that a disk has lost its unsynced writes."""
        for deletion in self._deletions:
            deletion.removed &= ~deletion.borrowed

    def stored(self, record: Record, host: str, time: int) -> None:
        """Note the copies of writes in a record that a node has stored. *time* is the one by which it orders writes.

        A copy takes effect when its dot first appears. But all retries have one dot, so that counts once on each host.
        """
        for (actor, counter, _, id, _), end in zip(record.versions, record.expiries, strict=True):
            if (write := self.by_id.get(id)) is None:
                continue
            write.ends.add(end)
            copy = (actor, counter), host if actor == name_of(id) else ""
            if copy not in write.copies:
                write.copies.add(copy)
                write.stored_ns = self._now
                if write.overwrite:
                    write.stored_time = self._stored_time = max(self._stored_time, time + from_ms(2))

    def begin_touch(self, id: bytes, basis: Shown, client: str, ttl_ns: int) -> None:
        """Note that a client is about to change the expiry of the one version that it was shown."""
        assert basis.sole is not None
        write = self.by_id[id] = basis.sole[0]  # a node that wrote the value again would give it this id
        earliest_ns = self._now + self._clocks.lowest(0) + ttl_ns
        write.earliest_ns = min(write.earliest_ns, earliest_ns) if write.touched else earliest_ns
        write.touched = True
        self.note(lambda: f"{client} touches w{write.index} ttl={ttl_ns // MS}")

    def acknowledge_touch(self, basis: Shown, *, strict: bool) -> None:
        """Note that a touch was answered with ok: the expiry that its client had read is over."""
        assert basis.sole is not None
        write, end = basis.sole
        if len(write.dots) == 1 and write.acked_ns and not write.resent:  # else a later copy may replace this one
            write.extended.setdefault(end, (self._now, strict))
        self.note(lambda: f"touch of w{write.index} ok {'strict' if strict else 'sloppy'}")

    def drift(self) -> None:
        """Note that no seat has everything any more that was acknowledged until now: strict reads may miss it."""
        self.note(lambda: "the last seat that had all is lost")
        self.strict, self.gone, self.dead, self.newest = 0, 0, {}, 0
        self._drifted_ns = self._now
        for deletion in self._deletions:
            deletion.at_once = 0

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
        return Reading(self._now, self.strict, self.gone, self.dead, self.newest)

    def versions(self, rows: list[list[Any]]) -> list[tuple[Dot, Write]]:
        """Return the dot and the write of each version shown, after checking that the version is what was written."""
        found = []
        for actor, counter, time, id, value, *end in rows:
            dot, write = (actor, counter), self._written(id, value)
            self._check_end(write, end[0] if end else 0)
            self.know(write, dot)
            write.time = time
            found.append((dot, write))
        return found

    def _check_end(self, write: Write, end: int) -> None:
        if write.touched:
            return
        write.end = write.end or end
        if end != write.end or bool(end) != bool(write.ttl_ns):
            raise ViolationError("ends-agree", f"a copy of w{write.index} ends at {end}, another at {write.end}", self)

    def _had_expired(self, end: int, since_ns: int) -> bool:
        """Whether an expiry has been over for every node since a true time."""
        return bool(end) and self._clocks.had_passed(end, since_ns)

    def _is_replaced(self, write: Write, end: int, since_ns: int | None) -> bool:
        """Whether a touch has replaced an expiry, strictly and before *since_ns*; None: in any way."""
        acked_ns, strict = write.extended.get(end, (0, False))
        return bool(acked_ns) and not self.has_lost and (since_ns is None or (strict and acked_ns < since_ns))

    def _may_have_expired(self, write: Write, latest_ns: int, since_ns: int | None) -> bool:
        """Whether a write has expired for a clock that shows *latest_ns*, by an expiry that still counts."""
        is_due = bool(write.ttl_ns) and write.started_ns + write.offset_ns + write.ttl_ns < latest_ns
        if not write.touched:
            return is_due and write.took_effect
        ends = (
            end
            for end in write.ends
            if end and (not self._is_replaced(write, end, since_ns) or self._was_replaced_unseen(write))
        )
        return (is_due or write.earliest_ns < latest_ns) and any(offset_of(end, 0) < latest_ns for end in ends)

    def _was_replaced_unseen(self, write: Write) -> bool:
        """Whether a write has replaced this one with the context of a read that found it expired.

        That read may have come before a touch had arrived. The write then wins against the touch.
        """
        return any(other.took_effect and other.replaces(write) and not other.seen & write.bit for other in self.writes)

    def _over(self, now_ns: int, since_ns: int | None = 0) -> int:
        """Return the set of writes that may have expired for some node, and of the writes that these have seen.

        *since_ns* says which touches count, as for `_is_replaced`.
        """
        self._clocks.refresh()
        latest_ns = now_ns + self._clocks.highest()
        return _and_seen(write for write in self.writes if self._may_have_expired(write, latest_ns, since_ns))

    def taken_away(self, now_ns: int, since_ns: int | None = 0) -> int:
        """Return the set of writes that may be gone permanently: deleted, or expired."""
        deletes = (write for write in self.writes if write.value is None and write.took_effect)
        return _and_seen(deletes) | self._over(now_ns, since_ns)

    def _written(self, id: bytes, value: bytes | None) -> Write:
        """Return the write of a version, after checking that it had this value and was not refused."""
        write = self.by_id.get(id)
        if write is None or write.value != value:
            raise ViolationError("values-written", f"a version {value!r} that nobody wrote", self)
        if write.refused:
            detail = f"w{write.index} is there; its client was told {write.outcome!r}: nothing was done"
            raise ViolationError("refused-is-nothing", detail, self)
        return write

    def shown(self, found: list[tuple[Dot, Write]], context: bytes | None) -> Shown:
        """Return what an answer showed, after checking that its context hides no acknowledged write."""
        covers = {} if context is None else opened(context, self.key, self._cluster)
        seen, hidden = _and_seen(write for _, write in found), 0
        for actor, counter in covers.items():
            dots = self._actors.get(actor)
            if dots is not None:
                place = bisect(dots.counters, counter)
                hidden |= dots.masks[place]
                seen |= dots.gone[place]
        hidden &= self.acked & ~seen
        if hidden and context is not None:
            self._note_names(context)
        if self.kind is not Kind.NEWEST and (hidden := self._unexplained(hidden, seen, self._now, 0)):
            detail = f"a context covers {members(hidden)}, shown to nobody: shown were {members(seen)}"
            raise ViolationError("context-true", detail, self)
        return Shown(context, covers, seen, tuple(w.value for _, w in found if w.value is not None))

    def _note_names(self, context: bytes) -> None:
        """Note the writes that a context names. No disk shows one that was replaced within its own group commit."""
        for write in self.writes:
            if not (write.took_effect or write.refused):
                write.named = name_of(write.id).to_bytes(8, "big") in context

    @property
    def _is_calm(self) -> bool:
        self._clocks.refresh()
        return self._clocks.highest() - self._clocks.lowest(0) < CALM_NS

    def _unexplained(self, missing: int, seen: int, now_ns: int, since_ns: int | None) -> int:
        """Return those of a set of writes that no delete, expiry or overwrite may have taken away.

        *seen* is the set of writes that were shown instead, with those that they have seen.
        """
        if not missing & ~seen:
            return 0
        return unexplained(self.writes, missing, seen | self.taken_away(now_ns, since_ns), calm=self._is_calm)

    def _check_outcome(self, rows: list[list[Any]], covers: dict[int, int], since_ns: int | None) -> None:
        """Check the versions that a record shows against overwrites, deletes and touches.

        Deletes and touches count if they were strictly acknowledged before *since_ns*; None: all count.
        """
        shown = [self.by_id[row[3]] for row in rows]
        if why := outdated(self.writes, shown, covers, calm=self._is_calm):
            raise ViolationError("one-outcome", why, self)
        live = 0
        for write, row in zip(shown, rows, strict=True):
            if self._had_expired(_end_of(row), self._now) or self._may_outlast_its_replacement(write):
                continue
            live |= write.bit
            if self._is_replaced(write, _end_of(row), since_ns):
                raise ViolationError("touch-holds", f"w{write.index} has the expiry that a touch has replaced", self)
        for deletion in self._deletions:
            back = live & deletion.removed & ~(deletion.borrowed if self.has_lost else 0)
            if back and not self._is_calm:
                back &= (
                    deletion.at_once
                )  # a leap of the clocks sweeps the tombstones from before a partition was noticed
            if back and (since_ns is None or (back & deletion.at_once and deletion.ended_ns < since_ns)):
                detail = f"{members(back)} shown after the delete that returned at {deletion.ended_ns / MS:.3f} ms"
                raise ViolationError("delete-holds", detail, self)

    def _may_outlast_its_replacement(self, write: Write) -> bool:
        """Whether a touch may have extended a value while other nodes replaced it, and then forgot the expired key."""
        if not write.touched:
            return False
        replacements = [other for other in self.writes if other.acked_ns and other.replaces(write)]
        if not replacements:
            return False
        is_calm, latest_ns = self._is_calm, self._now + self._clocks.highest()
        return all(
            not is_calm if one.value is None else self._may_have_expired(one, latest_ns, 0)
            for one in (write, *replacements)
        )

    def _may_return(self, write: Write, dot: Dot, known: int) -> bool:
        """Whether a replaced write may be back, because its client had sent it again.

        *known* is the set of the later writes that must be there by now.

        That can happen if the node that executed the repeat was cut off at once, and so many writes followed elsewhere
        that the latest ones do not name this write any more (docs/internals/architecture.md, "Retries").
        """
        if dot[0] != name_of(write.id):
            return False
        done = [other for other in self.writes if other.dots and other.bit & known]
        # A deletion whose client got no answer may have taken room, and a value that has ended too: gets show neither.
        hidden = sum(
            not other.dots and other.unsure and (other.value is None or other.ttl_ns > 0) for other in self.writes
        )
        room = REPLACED_MAX_COUNT - hidden
        return not any(write in self._names(one, write, room) for one in _latest(done) if one.seen & write.bit)

    def _names(self, one: Write, last: Write, room: int) -> list[Write]:
        """Return up to *room* writes that the version of *one* names: those that it replaced, then what these name.

        Siblings are named in the order of their times, which depend on the clocks of nodes. Here *last* comes after its
        siblings: if it is named then, it is named in any order.
        """
        if room <= 0:
            return []
        replaced = _latest([other for other in self.writes if other is not one and one.replaces(other)])
        earlier = [self._names(other, last, room - 1) for other in replaced]
        named: dict[Write, None] = {}
        for row in (replaced, *zip_longest(*earlier)):
            named.update(dict.fromkeys(sorted((name for name in row if name), key=lambda name: name is last)))
        return list(named)[:room]

    def end_read(
        self, reading: Reading, rows: list[list[Any]], context: bytes | None, *, strict: bool, client: str
    ) -> Shown:
        """Check an answered get against what was acknowledged before it began; return what it showed."""
        found = self.versions(rows)
        shown = self.shown(found, context)
        began = reading.started_ns
        for (_, write), row in zip(found, rows, strict=True):
            if self._had_expired(_end_of(row), began):
                raise ViolationError("ended-is-gone", f"w{write.index} is returned after its expiry", self)
        self.note(lambda: f"{client} get from {began / MS:.3f} found {_listed(found, strict=strict)}")
        for dot, write in found if len(found) > 1 else ():
            for _, other in found:
                if other is not write and other.covers.get(dot[0], 0) >= dot[1]:
                    raise ViolationError(
                        "siblings-concurrent", f"w{write.index} lives beside w{other.index}, which has seen it", self
                    )
        strict = strict and began > self._drifted_ns
        self._check_outcome(rows, shown.covers, began if strict else 0)
        if strict:
            self._check_strict(self._now, reading, found, shown)
        return replace(shown, sole=(found[0][1], _end_of(rows[0]))) if len(found) == 1 else shown

    def check_listed(self, acked: int, times: int) -> None:
        """Check how often a scan that ends now has listed the key.

        *acked*: the set of writes that were strictly acknowledged before the scan began; empty: it may miss any key.
        """
        self.note(lambda: f"listed {times} times")
        if times > 1 or (times and not self.writes):
            raise ViolationError("listed-once", f"a scan has listed the key {times} times", self)
        if not times and acked & self.strict and not self.taken_away(self._now):
            raise ViolationError("listed-once", "a scan has missed the key, which had a value all the time", self)

    def check_imported(self, outcome: object) -> None:
        """Check that an import into the cluster that the export comes from has not written the key."""
        self.note(lambda: f"import: {outcome}")
        if outcome == "written":
            raise ViolationError("import-is-safe", "an import has brought back a value that was deleted", self)

    def _check_strict(self, now_ns: int, reading: Reading, found: list[tuple[Dot, Write]], shown: Shown) -> None:
        for dot, write in found:
            if self._may_outlast_its_replacement(write):
                continue
            if reading.dead.get(dot[0], 0) >= dot[1] or (
                reading.gone & write.bit and not self._may_return(write, dot, reading.must | shown.seen)
            ):
                raise ViolationError(
                    "no-value-back", f"w{write.index} is back: an acknowledged write had seen it before this get", self
                )
        if self.kind is Kind.NEWEST:
            self._check_newest(now_ns, reading.newest, [write for _, write in found])
        if missing := self._unexplained(reading.must, shown.seen, now_ns, reading.started_ns):
            detail = f"{members(missing)} acknowledged before this get, which does not know it"
            raise ViolationError("read-your-writes", detail, self)

    def _check_newest(self, now_ns: int, newest_ns: int, found: list[Write]) -> None:
        """Check that the version with the largest time was not strictly acknowledged before another such write began.

        The versions' own times do not count: nodes do not follow a clock that is far ahead, so a later overwrite may
        have a smaller time than the version that it covers.
        """
        if not newest_ns:
            return
        last = max(found, key=lambda write: write.time, default=None)
        older = last is not None and last.bit & self.strict and last.acked_ns < newest_ns
        if last is None and self._over(now_ns) & may_win_against(newest_ns, self.writes, self.strict):
            return  # the winner has expired
        if last is None or older:
            shown = "nothing" if last is None else f"w{last.index}"
            raise ViolationError("newest-wins", f"{shown}, where a later overwrite was acknowledged", self)

    # ---- the end

    def check_final(self, record: Record | None) -> None:
        """Check the merged record of all replicas after everything has come to rest."""
        record = Record() if record is None else record
        rows: list[list[Any]] = record.shown_at(0)
        shown_ids, alive_seen = {row[3] for row in rows}, 0
        for (actor, counter, time, id, value), end in zip(record.versions, record.expiries, strict=True):
            write = self._written(id, value)
            self.know(write, (actor, counter))
            if value is not None and id not in shown_ids:
                continue
            alive_seen |= write.bit | write.seen
            write.time = time
            if self._had_expired(end, self._now):
                continue  # no node returns it, and its replacement may have been swept since it expired
            if self._may_outlast_its_replacement(write):
                continue
            # By now every write is there that has taken effect, whether it was acknowledged or not.
            back = self.gone_at_last & write.bit and not self._may_return(write, (actor, counter), ALL)
            if value is not None and (self.buried.get(actor, 0) >= counter or back):
                raise ViolationError("no-value-back", f"w{write.index} is back at the end", self)
        self._check_outcome(rows, {entry[0]: entry[1] for entry in record.context}, None)
        if self.kind is Kind.NEWEST:
            self._check_newest(self._now, self.newest, [self.by_id[row[3]] for row in rows])
        if lost := self._unexplained(self.acked, alive_seen, self._now, None):
            raise ViolationError("no-write-lost", f"acknowledged {members(lost)} gone", self)
        if self.kind is Kind.SET:
            self._check_set(record)

    def _check_set(self, record: Record) -> None:
        """Check that the union of all values has every acknowledged element."""
        union = 0
        for *_, value in record.versions:
            union |= int(value or b"0", 16)
        for write in self.writes:
            if write.acked_ns and write.value is not None and int(write.value, 16) & ~union:
                raise ViolationError("no-write-lost", f"an element of acknowledged w{write.index} is gone", self)


def opened(context: bytes, key: bytes, cluster: bytes) -> dict[int, int]:
    """Return what a context covers, as ``{actor: counter}``."""
    return {actor: counter for actor, counter, _ in open_context(context, key, cluster)}


def joined(one: dict[int, int], two: dict[int, int]) -> dict[int, int]:
    """Return the larger counter of each actor."""
    return one | {actor: counter for actor, counter in two.items() if counter > one.get(actor, 0)}


def members(mask: int) -> str:
    """Return the writes of a set as text."""
    return "{" + " ".join(f"w{index}" for index in range(mask.bit_length()) if mask >> index & 1) + "}"


def _end_of(row: list[Any]) -> int:
    """Return the expiry of a version as FOUND lists it, or 0."""
    return int(row[5]) if len(row) > 5 else 0


def _and_seen(writes: Iterable[Write]) -> int:
    """Return the set of these writes, and of all that they have seen."""
    result = 0
    for write in writes:
        result |= write.bit | write.seen
    return result


def _latest(writes: list[Write]) -> list[Write]:
    """Return those of the writes that no other one replaces."""
    seen = 0
    for write in writes:
        seen |= write.seen
    rest = [write for write in writes if not write.bit & seen]
    return [write for write in rest if not any(other.replaces(write) for other in writes if other is not write)]


def _told(write: Write, client: str) -> str:
    shown = "delete" if write.value is None else f"put {write.value[:24]!r}"
    if write.ttl_ns:
        shown += f" ttl={write.ttl_ns // MS}"
    return f"{client} w{write.index} {shown} having seen {members(write.seen)} {'overwrite' * write.overwrite}"


def _listed(found: list[tuple[Dot, Write]], *, strict: bool) -> str:
    return (" ".join(f"w{write.index}" for _, write in found) or "nothing") + (" " if strict else " not strict")
