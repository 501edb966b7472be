"""Keeps an import from mixing a file's counter with one that the cluster has.

An import deletes no item, and by default replaces none. But the items of a counter make sense only together. So a
counter is written only if the cluster will then have exactly the file's items.

May not: touch a socket, a clock or a random source; wait.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial

from dynafast.client.counters import calls, requests
from dynafast.client.counters.layout import CounterWindow, Zero, window_id
from dynafast.client.counters.requests import View
from dynafast.copies.counter_ledger import CounterLedger, Counts
from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.jobs import Job, of_target
from dynafast.copies.pipeline import Page, paged, retried
from dynafast.copies.sink import States
from dynafast.copies.states import State
from dynafast.errors import DynafastError, RefusedError
from dynafast.text.wording import count_text, key_text

_RESET_ADVICE = "To get the file's count, run dynafast counter reset KEY --to COUNT"


class ImportedCounters:
    """The source for the states of a file, without the counters that would be mixed.

    An export lists the items of a counter one after the other. *replace*: whether the import replaces items.
    *count*: how many states a page has at most. *ledger*: an empty one.

    Attributes:
        left_count: how many items it has left out.
    """

    def __init__(self, states: Iterable[State], count: int, ledger: CounterLedger, *, replace: bool) -> None:
        self._replace = replace
        self._count = count
        self._batches = _with_whole_counters(paged(states, count))
        self._batch: States | None = None
        self._pages: deque[Page[States]] = deque()
        self._ledger = ledger
        self.left_count = 0

    def read(self) -> Job[Page[States] | None]:
        """See `Source.read`."""
        while not self._pages:
            self._batch = self._batch or next(self._batches, None)
            if self._batch is None:
                return None
            kept = set()
            for saved in _views(self._batch):
                if not (yield from self._may_write(saved)):
                    kept.add(saved.window.id)
            taken = self._batch
            if kept:
                taken = [state for state in taken if _window_of(state) not in kept]
            self.left_count += len(self._batch) - len(taken)
            self._pages.extend(paged(taken, self._count))
            self._batch = None
        return self._pages.popleft()

    def _may_write(self, saved: View) -> Job[bool]:
        window = saved.window
        earlier = self._ledger.get(window.id)
        if earlier is None:
            # Lanes that the cluster has folded count too, since the file's base may not cover them.
            live = yield from of_target(partial(requests.scan, window=window, options={}, after=-1))
            if live.time < window.expiry and not _is_covered(live, saved, replace=self._replace):
                self._ledger.put(Counts(window.id, saved.value(), live.value()))
                return False
        elif earlier.live is not None:
            return False
        self._ledger.put(Counts(window.id, saved.value()))
        return True

    def judge_kept(self, doubts: Doubts) -> DynafastError | None:
        """Return the error for the counters that were left out, unless they have the file's counts already."""
        differing = (counts for counts in self._ledger if counts.live not in (None, counts.saved))
        if (first := next(differing, None)) is None:
            return None
        count = 1 + sum(1 for _ in differing)
        cause = (
            f"the cluster has its own items for {count_text(count, 'counter')}, which the import has not"
            f" changed: {_difference(first)}. {_RESET_ADVICE}"
        )
        return doubts.failure(Doubt.EXISTING, cause, "keep the cluster's")

    def compare(self) -> Job[str | None]:
        """Read the counters that were written. If some have another count than the file, return a sentence about that.

        That takes an increment during the import, or the tombstone of an item.
        """
        first = None
        count = 0
        for id, expected, _ in (counts for counts in self._ledger if counts.live is None):
            window = CounterWindow.of(id)
            try:
                view = yield from retried(partial(of_target, partial(calls.read_window, window=window)))
            except DynafastError as error:
                return f"the counter {_name(id)} could not be compared with the file, nor could later ones: {error}"
            if view.value() != expected and view.time < window.expiry:
                first = first or Counts(id, expected, view.value())
                count += 1
        if first is None:
            return None
        return (
            f"the cluster has changed or deleted items of {count_text(count, 'counter')} of the file:"
            f" {_difference(first)}. {_RESET_ADVICE}"
        )


def _is_covered(live: View, saved: View, *, replace: bool) -> bool:
    """Whether the file has each item that the cluster has of a counter. Unless it may *replace* it, also its value."""
    lanes = {lane.name: lane._replace(context=None) for lane in saved.lanes}
    pairs: list[tuple[object, object]] = [(one._replace(context=None), lanes.get(one.name)) for one in live.lanes]
    if live.base:
        pairs.append((live.base, saved.base or None))
    if live.zero != Zero():
        pairs.append((live.zero, None if saved.zero == Zero() else saved.zero))
    return all(theirs is not None and (replace or ours == theirs) for ours, theirs in pairs)


def _window_of(state: State) -> bytes | None:
    return window_id(state.stored_key) if state.versions else None


def _with_whole_counters(pages: Iterable[Page[States]]) -> Iterator[States]:
    """Yield the states in batches of about a page, none of which ends among the items of a counter."""
    begun: States = []
    for page in pages:
        batch = [*begun, *page.content]
        last = next((_window_of(state) for state in reversed(batch) if state.versions), None)
        begun = [] if last is None else [state for state in batch if _window_of(state) == last]
        if begun:
            batch = [state for state in batch if _window_of(state) != last]
        if batch:
            yield batch
    if begun:
        yield begun


def _views(states: States) -> Iterable[View]:
    """Return the counters among some states."""
    views: dict[bytes, View] = {}
    for state in states:
        if (id := _window_of(state)) is None:
            continue
        if id not in views:
            views[id] = View(CounterWindow.of(id))
        name = state.stored_key[len(views[id].window.series.items.head) :]
        # The final comparison reports a malformed item.
        with suppress(RefusedError):
            views[id].take(name, [version.value for version in state.versions], None)
    return views.values()


def _name(id: bytes) -> str:
    return key_text(bytes(CounterWindow.of(id).series.items.key))


def _difference(counts: Counts) -> str:
    return f"{_name(counts.id)} is {counts.live}, and {counts.saved} in the file"
