"""What has become of the keys of a bulk call, and the error that tells it, whatever ends the call."""

from collections.abc import Iterable, Iterator
from types import TracebackType
from typing import Any, Self

from dynafast.errors import BulkError, DynafastError, WriteUncertainError

FAILURES_MAX = 10_000  # after which a bulk call begins no further batch

# A batch that raises one of these as a whole was not sent: an option is bad, or the client is unusable.
_REFUSALS = (DynafastError, TypeError, RuntimeError)


class Tally[Row: bytes | tuple[Any, ...]]:
    """Yields the batches of one bulk call, whose loop fills `failed`. The loop must run in a ``with`` block of it.

    If the input raises, all that came before has been tried. The block then ends with that error only if no key has
    failed. So a program that skips a bad row and continues cannot miss a failure.

    An interruption, such as a cancellation, must keep its type. It gets the `BulkError` as its cause.

    Args:
        batches: lists of keys, or of tuples that begin with a key, each with its size.
        writes: whether a batch that is interrupted may have had an effect.
    """

    def __init__(self, batches: Iterable[tuple[list[Row], int]], *, writes: bool) -> None:
        self.failed: dict[bytes, DynafastError] = {}
        self._batches = batches
        self._writes = writes
        self._tried = 0
        self._tried_all = False
        self._in_flight: list[Row] = []

    def __iter__(self) -> Iterator[tuple[list[Row], int]]:
        for batch, size in self._batches:
            if len(self.failed) >= FAILURES_MAX:
                return
            self._in_flight = batch
            self._tried += len(batch)
            yield batch, size
            self._in_flight = []
        self._tried_all = True

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, error: BaseException | None, _trace: TracebackType | None, /
    ) -> None:
        if error is None:
            if self.failed:
                raise self._error()
        elif isinstance(error, GeneratorExit):
            return
        elif self._in_flight and isinstance(error, _REFUSALS) and len(self._in_flight) == self._tried:
            # The first batch was refused, so the call has done nothing.
            return
        elif self._in_flight and isinstance(error, DynafastError):
            self._fail_in_flight(error)
            raise self._error() from error
        elif not self._in_flight and isinstance(error, Exception) and self.failed:
            raise self._error() from error
        else:
            self._explain(error)

    def _explain(self, error: BaseException) -> None:
        """Add the outcome so far to an error that keeps its type."""
        if self._writes:
            self._fail_in_flight(WriteUncertainError("the call was interrupted, so the write may have taken effect"))
        if self.failed:
            cause = self._error()
            cause.__cause__ = error.__cause__
            error.__cause__ = cause
        elif self._writes and self._tried:
            error.add_note(f"The first {self._tried:,} keys of the input were written, and the rest was not tried.")

    def _fail_in_flight(self, error: DynafastError) -> None:
        for row in self._in_flight:
            self.failed.setdefault(row if isinstance(row, bytes) else row[0], error)

    def _error(self) -> BulkError:
        return BulkError(self.failed, tried_all=self._tried_all, tried=self._tried)
