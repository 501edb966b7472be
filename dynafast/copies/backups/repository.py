"""Where backups are kept. A directory, a bucket and the simulator's memory each implement this interface."""

from contextlib import AbstractContextManager
from typing import BinaryIO, Protocol

from dynafast.errors import BackupError

__all__ = ["BackupError", "Repository", "UnusableError", "WrongDirectoryError"]


class UnusableError(BackupError):
    """A file that a backup needs is missing, corrupt or out of place."""


class WrongDirectoryError(BackupError):
    """The directory is not for these backups, so trying again is no use."""


class Repository(Protocol):
    """Files without subdirectories. A method that fails raises OSError; ConnectionError if no file is to blame.

    Attributes:
        location: its path or URL, for messages.
    """

    location: str

    def sizes(self) -> dict[str, int]:
        """Return the name and the size of each file."""

    def open(self, name: str) -> BinaryIO:
        """Open a file to read and seek. Raises FileNotFoundError."""

    def replacing(self, name: str, size: int = 0) -> AbstractContextManager[BinaryIO]:
        """Yield a new file to append to. It gets its name, whole and durably, unless the block fails.

        *size* is a rough estimate of its bytes, which matters only if it may be very large.
        """

    def delete(self, name: str) -> None:
        """Delete a file."""

    def create(self) -> None:
        """Make the repository, unless it exists."""

    def writing(self) -> AbstractContextManager[None]:
        """Be the only writer, and remove what an interrupted one has left. Raises BlockingIOError if there is one."""

    def reading(self) -> AbstractContextManager[None]:
        """Make `without_readers` fail meanwhile, if that is possible without the right to write."""

    def without_readers(self) -> AbstractContextManager[None]:
        """Keep new readers waiting. Raises BlockingIOError if there is a reader."""
