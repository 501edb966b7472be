"""Notices when an import has mixed a file's counter with one that the cluster had.

An import deletes no item, and by default replaces none. But the items of a counter make sense only together.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial

from dynafast.client.counters import calls
from dynafast.client.counters.layout import CounterWindow, window_id
from dynafast.client.counters.requests import View
from dynafast.copies.jobs import Job, of_target
from dynafast.copies.pipeline import retried
from dynafast.copies.states import State
from dynafast.errors import DynafastError, RefusedError
from dynafast.wording import count_text, key_text


class ImportedCounters:
    """The counts that a file has. An export lists the items of a counter one after the other."""

    def __init__(self) -> None:
        self._counts: dict[bytes, int] = {}  # by the id of the window

    def noting(self, states: Iterable[State]) -> Iterator[State]:
        """Yield the states, and add up the counters among them."""
        view: View | None = None
        for state in states:
            id = window_id(state.stored_key) if state.versions else None
            if view is not None and state.versions and id != view.window.id:
                self._counts[view.window.id], view = view.value(), None
            if id is not None:
                view = view or View(CounterWindow.of(id))
                name = state.stored_key[len(view.window.series.items.head) :]
                with suppress(RefusedError):  # a malformed item, which the comparison will report
                    view.take(name, [version.value for version in state.versions], None)
            yield state
        if view is not None:
            self._counts[view.window.id] = view.value()

    def compare(self) -> Job[str | None]:
        """Read the counters from the cluster. If some have another count there, return a sentence about that."""
        differing, example = 0, ""
        for id, expected in self._counts.items():
            window = CounterWindow.of(id)
            key = key_text(bytes(window.series.items.key))
            try:
                view = yield from retried(partial(of_target, partial(calls.read_window, window=window)))
            except DynafastError as error:
                return f"the counter {key} could not be compared with the file, nor could later ones: {error}"
            if view.value() != expected and view.time < window.expiry:
                differing += 1
                example = example or f"{key} is {view.value()}, and {expected} in the file"
        if not differing:
            return None
        return (
            f"the cluster has mixed {count_text(differing, 'counter')} of the file with its own items: {example}."
            " To get the file's count, run dynafast counter reset KEY --to COUNT"
        )
