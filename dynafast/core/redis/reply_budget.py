"""Bounds the memory of a reply while a command gathers it. A command of a few bytes can ask for gigabytes."""

from typing import Self

from dynafast._ext.wire.resp import REPLIES_MAX, RespConnection, reply_size
from dynafast.core.redis.replies import Reply

# A command may gather this much without asking its connection.
FREE_SIZE = 16 * 1024

TOO_LARGE = f"-ERR a reply may have at most {REPLIES_MAX} bytes: ask for less at a time"
CROWDED = "-OVERLOADED too many large replies are waiting to be read: nothing was done"
DROPPED = "-ERR this command has run, but its reply was dropped, as too much is unread: ask for less at a time"


class ReplyBudget:
    """What one command has gathered. It counts against the connection and the node until the ``with`` statement ends.

    Attributes:
        size: the bytes so far, as `reply_size` counts them.
        refusal: the error for a read, once something has not fitted. The command should then read no more.
    """

    __slots__ = ("_connection", "_reserved", "refusal", "size")

    def __init__(self, connection: RespConnection) -> None:
        self._connection = connection
        self._reserved = 0
        self.size = 0
        self.refusal: str | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.rewind(0)

    def rewind(self, size: int) -> None:
        """Forget what was gathered since the budget had this *size*."""
        self.size = size
        if self._reserved > size:
            self._connection.release(self._reserved - size)
            self._reserved = size

    def add(self, size: int, *, has_written: bool = False) -> bool:
        """Count bytes if they fit, and return whether they do. A write gets more, since it cannot be repeated."""
        total = self.size + size
        if total > max(self.size, FREE_SIZE):
            is_allowed = has_written or total <= REPLIES_MAX
            if not (is_allowed and self._connection.reserve(total - self._reserved, has_written=has_written)):
                self.refusal = TOO_LARGE if total > REPLIES_MAX else CROWDED
                return False
            self._reserved = total
        self.size = total
        return True

    def keep_read(self, replies: list[Reply]) -> list[Reply]:
        """Return the replies of reads, with an error for each that does not fit."""
        return [reply if self.add(reply_size(reply)) else self.refusal for reply in replies]

    def keep_written(self, replies: list[Reply]) -> list[Reply]:
        """Return the replies of a change, with an error for each that does not fit."""
        return [reply if self.add(reply_size(reply), has_written=True) else DROPPED for reply in replies]
