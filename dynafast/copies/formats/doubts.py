"""The doubts that an import can have. Each fails the import, unless the user has accepted its kind."""

from collections.abc import Callable, Iterable
from enum import StrEnum

from dynafast.errors import BadRequestError


class Doubt(StrEnum):
    """The values of ``--accept``. docs/reference/copies.md says what each one lets an import do."""

    DUPLICATES = "duplicates"
    SHORT_ROWS = "short-rows"
    SPACES = "spaces"
    TOTALS = "totals"
    HEADERS = "headers"
    UNUSED = "unused"
    INCOMPLETE = "incomplete"
    EMPTY = "empty"
    DIFFERENCES = "differences"
    EXISTING = "existing"


class Doubts:
    """Decides about the doubts of one import.

    Args:
        accepted: the kinds that the user has accepted.
        warn: is given what the user should know, although it is no reason to fail.
    """

    def __init__(self, accepted: Iterable[Doubt], warn: Callable[[str], object]) -> None:
        self.accepted = frozenset(accepted)
        self._warn = warn
        self._mentioned: set[str] = set()

    def failure(self, kind: Doubt, cause: str, outcome: str) -> BadRequestError | None:
        """Return the error for a doubt; None if it is accepted. *outcome* completes "To ..., add --accept KIND"."""
        if kind in self.accepted:
            return None
        return BadRequestError(f"{cause}. To {outcome}, add --accept {kind}")

    def kept(self, owner: str, amount: str, example: str) -> BadRequestError | None:
        """Return the `failure` of an import that has kept the values of *owner*, a cluster or a table."""
        cause = (
            f"{owner} has other values for {amount}, such as {example}. They may be newer, so they were kept."
            " To replace them, run the import again with --as-new"
        )
        return self.failure(Doubt.EXISTING, cause, "keep them")

    def deleted(self, owner: str, amount: str, example: str) -> BadRequestError | None:
        """Return the `failure` of an import that has not brought back what *owner* has deleted."""
        cause = (
            f"{owner} has deleted {amount}, such as {example}, so they were not written."
            " To bring them back, run the import again with --as-new"
        )
        return self.failure(Doubt.EXISTING, cause, "leave them deleted")

    def check(self, kind: Doubt, cause: str, outcome: str) -> None:
        """Raise the `failure`, if there is one."""
        if (error := self.failure(kind, cause, outcome)) is not None:
            raise error

    def mention(self, text: str) -> None:
        """Warn once, although a file is read several times."""
        if text not in self._mentioned:
            self._mentioned.add(text)
            self._warn(text)
