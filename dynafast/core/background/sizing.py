"""Learns how many records fit into one piece of work."""

from collections.abc import Callable

PIECE_NS = 1_300_000  # of CPU time, which leaves a slow piece some margin below 2 ms
SHRINK_MAX = 8  # a piece has at least this part of its largest size, or its fixed costs would dominate
DECAY = 7 / 8  # of the weight of earlier pieces, with each new one


class PieceSizer:
    """The size for one kind of piece, of at most *most* records. *cpu_ns* returns the CPU time of the event loop.

    A record that the cache has costs a third of one that it lacks. So a fixed size would either waste time on the
    writes and messages of many small pieces, or hold up requests.
    """

    def __init__(self, most: int, cpu_ns: Callable[[], int]) -> None:
        self._most, self._cpu_ns = most, cpu_ns
        self._spent_ns = self._count = 0.0  # decaying sums
        self._begun_ns = 0
        self.size = most

    def begin(self) -> None:
        """Note that a piece begins."""
        self._begun_ns = self._cpu_ns()

    def end(self, count: int) -> None:
        """Note that it has ended after *count* records. A piece that is mostly fixed costs tells nothing."""
        if 2 * count < self.size:
            return
        self._spent_ns = DECAY * self._spent_ns + self._cpu_ns() - self._begun_ns
        self._count = DECAY * self._count + count
        fitting = int(PIECE_NS * self._count / max(1.0, self._spent_ns))
        self.size = min(self._most, max(fitting, self._most // SHRINK_MAX, 1))
