"""What a caller may do: the levels of access, and the pass that a token or a certificate stands for.

May not: read a key file or a clock; `dynafast.security` checks signatures.
"""

from dataclasses import dataclass
from enum import Enum, IntEnum, auto

REVOKED = "revoked"  # the section of the cluster's settings that has the ids of revoked tokens and certificates
ID_PATTERN = r"[0-9a-f]{1,40}"


class Level(IntEnum):
    """What a caller may do. Each level includes those before it. ``_ext/wire/connection.pxd`` has the same numbers."""

    NONE = 0
    READ = 1  # read and list keys, and look at the cluster
    WRITE = 2  # also write and delete keys
    ADMIN = 3  # also change the members, and what is expensive; nodes have this level


@dataclass(frozen=True, slots=True, kw_only=True)
class Pass:
    """The rights that a token or a certificate gives.

    Attributes:
        name: whom it was made for.
        id: by which it can be withdrawn.
        level: what its owner may do.
        prefix: its owner may only use keys that begin with this; None: all keys.
        ends_ms: when it expires, in Unix milliseconds.
        issuer: identifies the CA that has signed it; empty: that is not known.
    """

    name: str
    id: str
    level: Level
    prefix: bytes | None = None
    ends_ms: int
    issuer: bytes = b""


class Rejection(Enum):
    """Why a caller with the node's own CAs and revocation list rejects its certificate, whatever the date."""

    UNTRUSTED_CA = auto()
    REVOKED = auto()
    FOR_WEB = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Validity:
    """From when and until when callers accept a node's certificate, in Unix milliseconds.

    Attributes:
        ends_with_ca: whether its CA expires first, so that a new certificate would last no longer.
        rejection: why callers reject it even between these times.
        id: by which it can be revoked.
    """

    begins_ms: int
    ends_ms: int
    ends_with_ca: bool = False
    rejection: Rejection | None = None
    id: str = ""


NOBODY = Pass(name="", id="", level=Level.NONE, ends_ms=0)  # of a caller that speaks TLS and has no certificate
