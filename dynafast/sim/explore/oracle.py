"""Judges a history by docs/guide/guarantees.md and its rare cases. It knows nothing of dots, ranks or nodes.

A read *reflects* some of the writes: at least those that it shows, those that it must see, and all that these had seen.
One overwrite among them is the *winner*, unless there is none. The read must show exactly the values that do not come
before the winner, and that nobody has replaced. One order of the writes must explain all reads in this way.

In that order, a write comes after those that it has seen. It also comes after a write that was acknowledged before it
began, if the gap exceeds the error of the clocks, or if both are strict and one of them is an overwrite. And an
overwrite comes after the writes that its client has given up.

Two plain puts have no other order, even if one was acknowledged before the other began. They are siblings, and neither
asks the replicas about the other. So an overwrite that is concurrent with both may replace either one alone.

A reader with ``lww`` sees one of the siblings. That must not be one that was acknowledged before another began, if the
gap exceeds the error of the clocks. The commands of a Redis pipeline count as made one after the other.

With regions, only requests of the same region are strict with each other. Between regions, the clocks alone decide.
"""

from collections.abc import Iterable, Iterator
from itertools import combinations
from typing import NamedTuple

from dynafast.sim.checks.atomic import COMES_LATER, describe, has_late_change, linearizable
from dynafast.sim.checks.excuses import Excuse
from dynafast.sim.checks.orders import FOREVER
from dynafast.sim.explore.history import History, LastRead, Read, TrialWrite, names

# The exceptions that the guarantees make.
RETRIED_OVERWRITE = Excuse.RETRIED_OVERWRITE.label  # timestamps decide whether it beats an earlier write
STRANDED_RETRY = Excuse.STRANDED_RETRY.label  # it can reappear once the key has forgotten that it was replaced
EXCEPTIONS = (RETRIED_OVERWRITE, STRANDED_RETRY)
REMEMBERED_WRITES = 4

Order = dict[TrialWrite, set[TrialWrite]]  # for each write, all that come before it


class Finding(NamedTuple):
    """A broken guarantee, or one of the `EXCEPTIONS`."""

    name: str
    detail: str


class Explanation(NamedTuple):
    """A read is right if the writes *before* come before *winner*, and those *after* come after it."""

    winner: TrialWrite
    before: set[TrialWrite]
    after: set[TrialWrite]


def judge(history: History) -> Finding | None:
    """Return what is wrong with a history, or the exception that it needs, or None."""
    if history.atomic:
        if linearizable(history.atomic):
            return None
        name = COMES_LATER if has_late_change(history.atomic) else "not-linearizable"
        return Finding(name, "; ".join(map(describe, history.atomic)))
    finding = _Oracle(history, ()).judge()
    if finding is None:
        return None
    if unexcused := _Oracle(history, EXCEPTIONS).judge():
        return unexcused
    is_enough = _Oracle(history, (RETRIED_OVERWRITE,)).judge() is None
    return Finding(RETRIED_OVERWRITE if is_enough else STRANDED_RETRY, finding.detail)


def judge_updates(history: History) -> Finding | None:
    """Check that no two updates of one region are siblings. That holds only while no node is cut off or frozen."""
    for read in history.reads:
        updates = [write for write in read.shown if write.update and not write.retried]
        for one, other in combinations(updates, 2):
            if read.final and one.region == other.region:
                return _finding("sibling-updates", read, f"one of {one.name} and {other.name} must have started again")
    return None


class _Oracle:
    """The guarantees, with some of their exceptions."""

    def __init__(self, history: History, exceptions: tuple[str, ...]) -> None:
        self.reads, self.error_ns, self.exceptions = history.reads, history.clock_error_ns, exceptions
        self.last_reads = history.last_reads
        self.rank_error_ns = history.clock_error_ns + history.rank_error_ns
        self.writes = [write for write in history.writes if not write.refused and not write.touch]
        self.touches = [write for write in history.writes if not write.refused and write.touch]
        self.ancestors: Order = {}  # what each write has replaced, directly or through others
        self.order: Order = {}
        for write in self.writes:  # in the order in which they began
            seen = [one for one in write.saw or () if one in self.order]
            ended = [one for one in self.order if one.acked < write.began or one in write.follows]
            earlier = seen + [one for one in ended if self._is_ordered(one, write)]
            earlier += [one for one in self.order if self._is_given_up_before(one, write)]
            self.ancestors[write] = _with_earlier(seen, self.ancestors)
            self.order[write] = _with_earlier(earlier, self.order)

    def _is_ordered(self, first: TrialWrite, second: TrialWrite) -> bool:
        """Whether *second*, which began after *first* was acknowledged, must count as the later one."""
        if second.overwrite and second.retried and RETRIED_OVERWRITE in self.exceptions:
            return self._is_clearly_later(second, first) and not second.has_wrong_time  # its timestamp decides
        if self._is_clearly_later(second, first):
            return True
        return _quorums_meet(first, second) and (first.overwrite or second.overwrite)

    def _is_given_up_before(self, first: TrialWrite, second: TrialWrite) -> bool:
        """Whether *second* is an overwrite that a client has made after it had given up *first*."""
        return second.overwrite and second.caller == first.caller and second.began - first.given_up > self.rank_error_ns

    def _is_clearly_later(self, second: TrialWrite, first: TrialWrite) -> bool:
        """Whether any clock must put *second* after *first*."""
        return second.began - first.acked > self.rank_error_ns

    def judge(self) -> Finding | None:
        return self._check_reads() or next(filter(None, map(self._check_last, self.last_reads)), None)

    def _check_reads(self) -> Finding | None:
        choices = []
        for read in self.reads:
            if phantoms := read.shown.keys() - self.order.keys():
                return _finding("phantom", read, f"{names(phantoms)} was refused or never written")
            due = {write for write in self.writes if _must_see(read, write)}
            if finding := self._check_replaced(read, due) or self._check_expiry(read) or self._check_sorted(read, due):
                return finding
            reflected = _with_earlier([*due, *read.shown], self.ancestors)
            missing = self._missing(read, reflected, None)
            if not missing and not any(write.overwrite for write in reflected):
                continue
            explanations = list(self._explanations(read, reflected))
            if not explanations:
                if missing:
                    return _finding("lost", read, f"nothing may have replaced all of {names(missing)}")
                return _finding("stale", read, "an overwrite must have replaced some of that")
            if explanations not in choices:  # updates that wait for an overwrite repeat one read hundreds of times
                choices.append(explanations)
        if len(choices) > 1 and not _has_order(self.order, sorted(choices, key=len)):
            shown = ", ".join(f"{read.name} {names(read.shown)}" for read in self.reads)
            return Finding("no-order", f"no single order of the writes explains all reads: {shown}")
        return None

    def _check_replaced(self, read: Read, due: set[TrialWrite]) -> Finding | None:
        """Check that a read shows nothing that was replaced by a write that it shows or must see."""
        for value in read.shown:
            for write in self.writes:
                if write in due or write in read.shown:
                    if value in self.ancestors[write] and not self._may_be_stranded(value):
                        return _finding("revived", read, f"{write.name} has replaced {value.name}")
                    if write.overwrite and value in self.order[write]:
                        return _finding("stale", read, f"the overwrite {write.name} is later than {value.name}")
        return None

    def _check_sorted(self, read: Read, due: set[TrialWrite]) -> Finding | None:
        """Check that a resolver gets the values with the oldest first."""
        for first, second in combinations([value for value in read.shown if value in due], 2):
            if self._is_clearly_later(first, second):
                return _finding("not-last", read, f"it puts {first.name} before {second.name}, which is older")
        return None

    def _check_last(self, last: LastRead) -> Finding | None:
        """Check that some write explains what a reader with ``lww`` has seen, and can be the last one."""
        read, value = last
        due = {write for write in self.writes if _must_see(read, write)}
        if value is None and not due:
            return None
        begun = [write for write in self.writes if write.began <= read.ended]
        sources = {write for write in begun if write.value == value or (value is None and self._is_gone(write, read))}
        seen = f"{read.name} returns {'nothing' if value is None else names(sources)}"
        if not sources:
            return Finding("lost" if value is None else "phantom", f"{seen}, which no write explains")
        sources.difference_update(read.precedes)
        if not sources:
            return Finding("overtaken", f"{seen}, but only a later command of its pipeline explains that")
        later = [{write for write in due if self._hides(write, source, due)} for source in sources]
        return Finding("not-last", f"{seen}, but {names(min(later, key=len))} came later") if all(later) else None

    def _is_gone(self, write: TrialWrite, read: Read) -> bool:
        return write.ttl_ns > 0 and self._may_have_expired(write, read)

    def _hides(self, write: TrialWrite, other: TrialWrite, due: set[TrialWrite]) -> bool:
        """Whether a reader with ``lww`` who must see *write* cannot take *other* for the last one."""
        if other in self.ancestors[write]:
            return not self._may_be_stranded(other)
        if write.overwrite and other in self.order[write]:
            return True
        return other in due and self._is_clearly_later(write, other)

    def _may_be_stranded(self, write: TrialWrite) -> bool:
        if STRANDED_RETRY not in self.exceptions or not write.retried:
            return False
        return sum(other is not write and other.acked > write.began for other in self.writes) > REMEMBERED_WRITES

    def _check_expiry(self, read: Read) -> Finding | None:
        """Check that each value has the TTL of its write or of a touch, and not one that a touch has replaced."""
        for value, days in read.shown.items():
            touches = {touch: touch.saw[value] for touch in self.touches if touch.saw and value in touch.saw}
            if days != value.days and all(touch.days != days for touch in touches):
                return _finding("touch-misplaced", read, f"nobody gave {value.name} a TTL of {days} days")
            for touch, days_before in touches.items():
                if days in (value.days, days_before) and days != touch.days and _must_see(read, touch):
                    return _finding("touch-lost", read, f"{value.name} has a TTL that {touch.name} has replaced")
            if value.ttl_ns and not days and read.began > value.acked + value.ttl_ns + self.error_ns:
                return _finding("expired", read, f"the TTL of {value.name} is over")
        return None

    def _explanations(self, read: Read, reflected: set[TrialWrite]) -> Iterator[Explanation]:
        """Yield an explanation for each overwrite that can be the winner of a read."""
        overwrites = {write for write in reflected if write.overwrite}
        for winner in self.writes:
            if winner.overwrite and winner.began < read.ended:
                before = (overwrites - {winner}) | self._missing(read, reflected | {winner}, winner)
                explanation = Explanation(winner, before, read.shown.keys() - {winner})
                if _fits(self.order, explanation):
                    yield explanation

    def _missing(self, read: Read, reflected: set[TrialWrite], winner: TrialWrite | None) -> set[TrialWrite]:
        """Return the writes whose absence from a read has no reason, unless they come before its *winner*."""
        explained = set(read.shown)
        for write in reversed(self.writes):
            if write.began > read.ended:
                continue
            if write in explained or write.delete or (write.ttl_ns and self._may_have_expired(write, read)):
                explained.add(write)
                if write.saw and (write is winner or not write.overwrite):
                    explained.update(write.saw)
        return reflected - explained

    def _may_have_expired(self, write: TrialWrite, read: Read) -> bool:
        expiry = write.began - write.lag_ns + write.ttl_ns - self.error_ns
        if any(write in (touch.saw or ()) and _must_see(read, touch) for touch in self.touches):
            # Another read may have missed the touch. Its context then covers the value without showing it.
            return any(other.saw is not None and expiry < other.began < read.ended for other in self.writes)
        return expiry < read.ended


def _must_see(read: Read, write: TrialWrite) -> bool:
    if read.final:
        return write.acked != FOREVER
    return _quorums_meet(read, write) and (write.acked < read.began or write in read.follows)


def _quorums_meet(one: Read | TrialWrite, other: TrialWrite) -> bool:
    return one.strict and other.strict and one.region == other.region


def _finding(name: str, read: Read, reason: str) -> Finding:
    return Finding(name, f"{read.name} shows {names(read.shown)}, but {reason}")


def _with_earlier(writes: Iterable[TrialWrite], order: Order) -> set[TrialWrite]:
    """Return *writes*, and all that come before any of them."""
    found = set(writes)
    return found.union(*[order[write] for write in found])


def _fits(order: Order, explanation: Explanation) -> bool:
    """Whether an explanation can be added to an order without making a cycle."""
    winner, before, after = explanation
    earlier = _with_earlier(before, order) | order[winner]
    return winner not in earlier and earlier.isdisjoint(after)


def _extended(order: Order, explanation: Explanation) -> Order:
    winner, before, after = explanation
    earlier = _with_earlier([winner, *before], order)
    later = after | {winner}
    return {
        write: (known | earlier) - {write} if write in later or not later.isdisjoint(known) else known
        for write, known in order.items()
    }


def _has_order(order: Order, choices: list[list[Explanation]]) -> bool:
    """Whether *order* can be extended by one explanation of each read."""
    first, *rest = choices
    return any(_fits(order, one) and (not rest or _has_order(_extended(order, one), rest)) for one in first)
