"""The limits that operators put on prefixes: their bounds, their stored form, and how a request is exempted.

A limit is an entry of the cluster's settings. Its name is a *pattern*: a prefix such as ``t/13/``, or ``t/*/`` for each
prefix of that form. A *tenant* is a prefix that a pattern matches.
"""

import struct
from collections.abc import Callable
from enum import Enum
from typing import NamedTuple, Self

from dynafast.errors import BadRequestError
from dynafast.protocol.limits import LIMIT_BYTES_MAX, LIMIT_PREFIX_MAX, LIMIT_RATE_MAX

# The sections of the settings. The second maps each tenant that stores too much to the bound that it has exceeded.
LIMITS_SECTION = "limits"
FULL_SECTION = "full"

WILDCARD = b"*"
WRITE_ID_SIZE = 16

_FORM = struct.Struct(">5Q?")


class Metering(Enum):
    """What limits do with a request that is one of several for one purpose. A value is how its write id begins.

    Nodes of release 0.6.0 take such an id like any other.

    Attributes:
        CHECKED: it counts, and may be refused. This is the default.
        GRANTED: it counts, but no rate refuses it, since another request for the same purpose has passed.
        EXEMPT: it neither counts, nor is it refused.
        NOT_A_LOCK: as `CHECKED`, for a value that could be taken for a lock of release 0.6.0, whose renewals pass.
    """

    CHECKED = b""
    GRANTED = b"\xffpass\x01"
    EXEMPT = b"\xffpass\x00"
    NOT_A_LOCK = b"\xffpass\x02"

    def write_id(self, randbytes: Callable[[int], bytes]) -> bytes:
        """Return a new write id for a request of this kind."""
        return self.value + randbytes(WRITE_ID_SIZE - len(self.value))


class Limit(NamedTuple):
    """What one limit allows each of its tenants. A number is 0 if the limit does not set it.

    Attributes:
        reads, writes, bytes_per_second: the rates.
        stored: the bytes of names and values.
        expires_ms: when the limit lapses, in Unix milliseconds of the cluster's time.
    """

    reads: int = 0
    writes: int = 0
    bytes_per_second: int = 0
    stored: int = 0
    expires_ms: int = 0
    read_only: bool = False

    @classmethod
    def decode(cls, value: bytes) -> Self:
        """Return the limit in an entry of the settings, to which a later release may append. Raises BadRequestError."""
        if len(value) < _FORM.size:
            raise BadRequestError(f"a limit must have at least {_FORM.size} bytes")
        return cls(*_FORM.unpack_from(value))

    def encode(self) -> bytes:
        """Return the value of its entry."""
        return _FORM.pack(*self)

    def check(self) -> None:
        """Raise BadRequestError unless the limit restricts something, and is within the bounds."""
        numbers = {"reads": self.reads, "writes": self.writes, "bytes": self.bytes_per_second, "stored": self.stored}
        if not (self.read_only or any(numbers.values())):
            raise BadRequestError("a limit needs at least one of reads, writes, bytes, stored and read-only")
        for name, number in numbers.items():
            checked_amount(name, number or None)


def checked_amount(name: str, number: object) -> int:
    """Return one number of a limit, or 0 for None. Raises BadRequestError."""
    most = LIMIT_RATE_MAX if name in ("reads", "writes") else LIMIT_BYTES_MAX
    if number is None:
        return 0
    if not isinstance(number, int) or isinstance(number, bool) or not 1 <= number <= most:
        raise BadRequestError(f"{name} must be a whole number from 1 to {most:,}, got {number!r:.40}")
    return number


def split_pattern(pattern: bytes) -> tuple[bytes, bytes]:
    """Return what precedes the wildcard, and the byte that ends a tenant; without a wildcard, the latter is empty.

    Raises:
        BadRequestError: no limit can have this pattern.
    """
    head, wildcard, end = pattern.partition(WILDCARD)
    if not 1 <= len(pattern) <= LIMIT_PREFIX_MAX:
        raise BadRequestError(f"the prefix of a limit must have 1 to {LIMIT_PREFIX_MAX} bytes, got {len(pattern)}")
    if b"\0" in pattern:
        raise BadRequestError("the prefix of a limit must not contain a zero byte")
    if wildcard and (len(end) != 1 or end == WILDCARD):
        raise BadRequestError("the prefix of a limit may have one *, followed by the byte that ends it, as in t/*/")
    return head, end
