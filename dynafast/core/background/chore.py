"""Routine work that a task does at its ticks, under admission control."""

from dynafast.core.background.admission import Admission, Piece


class Chore:
    """Runs *step* once it is admitted. Further requests while it waits are dropped, so no backlog builds up."""

    def __init__(self, admission: Admission, step: Piece) -> None:
        self._admission, self._step = admission, step
        self._is_waiting = False

    def run(self) -> None:
        """Take a step, at once if that is allowed."""
        if not self._is_waiting:
            self._is_waiting = True
            self._admission.run(self._take)

    def later(self) -> None:
        """Take a step in a slice. A step calls this to be followed by another."""
        if not self._is_waiting:
            self._is_waiting = True
            self._admission.later(self._take)

    def _take(self) -> None:
        self._is_waiting = False
        self._step()
