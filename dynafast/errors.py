"""All errors that dynafast raises on purpose. Any other exception that leaves the package is a bug.

"Refused", "outcome unknown" and "no node answered" are different outcomes, so they are different types.

May not: import anything of the package.
"""

import re
from collections.abc import Hashable, Mapping, Sequence
from itertools import islice
from typing import Any

# The message of a `BulkError` has the beginnings of a few keys.
KEYS_SHOWN_MAX = 5
KEY_SHOWN_SIZE = 100


def without_tokens(text: str) -> str:
    """Return a message without the tokens in it, whole or cut off: users paste them into the wrong places."""
    return re.sub(r"eyJhbGci[\w.-]*", "[token]", text) if "eyJhbGci" in text else text  # base64 of {"alg"


class DynafastError(Exception):
    """Base class of all errors that dynafast raises on purpose."""

    def __init__(self, *args: object) -> None:
        super().__init__(*[without_tokens(arg) if isinstance(arg, str) else arg for arg in args])


class ConfigError(DynafastError, ValueError):
    """A setting has a bad value or contradicts another one. The message names the setting, its range and the value."""


class InvariantViolation(DynafastError):
    """A bug in dynafast, found before it could damage data. The node stops and keeps its data."""


class PeerProtocolError(DynafastError):
    """The other end of a connection sent bytes that no correct program sends. The connection is closed."""


class WorkerFailedError(DynafastError):
    """A worker process of ``serve --workers`` ended again and again or did not stop, or one of ``sim`` crashed."""


class StoreError(DynafastError):
    """The store of a node could not read or write. Nothing of a refused write was stored."""


class StoreBusyError(StoreError):
    """The store takes no writes for a moment, since RocksDB's flushes or compactions are behind. Try again later."""


class HintsFullError(StoreError):
    """This node stores as many hints for another node as it may. Nothing was written, and no stored hint is dropped."""


class StoreFormatError(StoreError):
    """The data directory cannot be used: another version or program wrote it, or another process has it open."""


class CorruptRecordError(StoreError):
    """Stored data cannot be read or fails its checksum. That is *no answer*, and must never count as "not found"."""


class RequestError(DynafastError):
    """A request failed: a node answered it with an error, or the client found out that it cannot succeed.

    Attributes:
        code: the error code; ``docs/reference/protocol.md``, section 12, lists them all.
        details: the numbers behind the message, as that section lists them.
    """

    code: str = "error"

    def __init__(self, message: str, details: Mapping[str, object] | None = None, *, code: str | None = None):
        super().__init__(message)
        self.details: dict[str, object] = dict(details or {})
        if code is not None:
            self.code = code


class BadRequestError(RequestError):
    """The request is malformed, for example an option is out of range. Nothing was written; do not send it again."""

    code = "bad-request"


class BadContextError(RequestError):
    """The context is corrupt, or belongs to another key or cluster. Nothing was written."""

    code = "bad-context"


class BadCursorError(BadRequestError):
    """The cursor of the change feed is corrupt, or belongs to another cluster."""


class FeedGapError(RequestError):
    """The change feed cannot tell all that has changed since the cursor. Read it again with ``existing=True``.

    ``details["hosts"]`` names the hosts whose logs were trimmed, restarted or removed before they were read.
    """

    code = "feed-gap"


class TooLargeError(RequestError):
    """The key, the value, or all values of the key together are larger than allowed. Nothing was written."""

    code = "too-large"


class UnavailableError(RequestError):
    """Too few replicas can be reached for the quorum asked for. Nothing was written.

    Attributes:
        advice: what the caller can do, and what that gives up; it may be empty. The error's text ends with it.
    """

    code = "unavailable"
    advice = ""
    _obstacle: Hashable = None  # set by a consumer of the feed

    def __str__(self) -> str:
        return f"{super().__str__()}. {self.advice}" if self.advice else super().__str__()


class OverloadedError(RequestError):
    """The node has no capacity for the request, or its store needs a pause. Nothing was written.

    Try again after ``details["retry_after_ms"]`` milliseconds, if a node named that time.
    """

    code = "overloaded"


class RefusedError(RequestError):
    """A node refused the request for another reason, which ``code`` names. Nothing was written or changed.

    Examples: the node belongs to another cluster, the key has too many versions, a name is taken.
    """

    code = "refused"


class LockHeldError(RefusedError):
    """Somebody else has held a lock for the whole wait. The code is ``conflict``."""

    code = "conflict"


class LimitError(RefusedError):
    """A limit on the key's prefix has refused the request: the prefix is read-only, or stores too much.

    Nothing was written. ``details["prefix"]`` is the prefix, and ``details["limit"]`` names the kind of limit.
    """

    code = "limited"


class ThrottledError(LimitError):
    """The key's prefix has exhausted one of its rates. Nothing was written."""

    code = "throttled"

    @property
    def retry_after(self) -> float:
        """The seconds after which to try again."""
        pause_ms = self.details.get("retry_after_ms")
        return pause_ms / 1000 if isinstance(pause_ms, int) else 1.0


class AccessDeniedError(RequestError):
    """The client has no valid token, or its token does not allow the request. Nothing was written or changed."""

    code = "unauthenticated"


class RequestTimeoutError(RequestError):
    """A read was not answered within its timeout."""

    code = "timeout"


class WriteUncertainError(RequestError):
    """The outcome of a write is unknown: it may have taken effect, or may still do so. Some replica may hold it.

    Read the key before you write it again, and never assume that the write is absent.

    A change of the members raises this error too. `Client.status` shows whether the change was made. It does no harm to
    ask for the same change again.
    """

    code = "uncertain"


class NotReachedError(DynafastError):
    """No node was reached, or a read lost its connection. Nothing was written.

    If a write may have reached a node before the connection ended, `WriteUncertainError` is raised instead.
    """


class LockLostError(DynafastError):
    """A lock has expired or was deleted before its holder released it, so somebody else may have had it meanwhile."""


class BulkError(DynafastError):
    """A call on many keys or items has failed for some of them. It has succeeded for all others that it has tried.

    Attributes:
        failed: each key or item that has failed, with its error. Only that error tells whether a write may have taken
            effect. The keys are text if a typed view has made the call, and otherwise bytes.
        tried_all: false if the call ended before its input did: after ten thousand failures, or because of the error
            that is the ``__cause__``, such as a value that cannot be encoded.
        tried: how many keys it has tried, from the beginning of its input.
    """

    def __init__(self, failed: Mapping[Any, DynafastError], *, tried_all: bool = True, tried: int = 0) -> None:
        super().__init__(failed)
        self.failed: dict[Any, DynafastError] = dict(failed)
        self.tried_all = tried_all
        self.tried = tried

    @property
    def worst(self) -> DynafastError:
        """The first error that leaves an outcome unknown, or else the first of all."""
        errors = list(self.failed.values())
        return next((error for error in errors if isinstance(error, WriteUncertainError)), errors[0])

    def __str__(self) -> str:
        keys = ", ".join(repr(key[:KEY_SHOWN_SIZE]) for key in islice(self.failed, KEYS_SHOWN_MAX))
        if len(self.failed) > KEYS_SHOWN_MAX:
            keys += f" and {len(self.failed) - KEYS_SHOWN_MAX:,} more"
        rest = "" if self.tried_all else ", and the rest was not tried"
        return without_tokens(f"the call has failed for {keys}{rest}: {self.worst}")

    def __repr__(self) -> str:
        return f"{type(self).__name__}({str(self)!r})"


class IncompleteChangeError(DynafastError):
    """Some members have not confirmed a change of the cluster's settings.

    The change is in force on the others, and spreads from them as soon as it can. It does no harm to make it again.

    Attributes:
        lacking: the names of those members, each with the reason.
    """

    def __init__(self, lacking: Mapping[str, str]) -> None:
        super().__init__(lacking)
        self.lacking = dict(lacking)

    def __str__(self) -> str:
        members = ", ".join(f"{name} {reason}" for name, reason in sorted(self.lacking.items()))
        return f"not all members have the change: {members}. It is in force on the others, and spreads from them"


class BackupError(DynafastError):
    """A backup cannot be written, read or restored."""


class IncompleteError(BackupError):
    """A backup, a restore or a mirror has done only a part of its job. That part is kept.

    Attributes:
        result: what the call would have returned.
    """

    def __init__(self, message: str, result: Any = None) -> None:
        super().__init__(message)
        self.result = result


class ExportFileError(DynafastError):
    """The file is no export of `dynafast export`, belongs to another cluster, or is corrupt or incomplete."""


class ConflictError(DynafastError):
    """The key has values that differ, and the client was given no resolver that makes one of them.

    Attributes:
        values: all values of the key, the oldest first; decoded, if a typed view has read them.
        key: the key, with the view's prefix, if a typed view or a range has read it; otherwise None.
        item: the name of the item in that case, or None if the values are the key's own.
    """

    key: str | None = None
    item: str | None = None

    def __init__(self, values: Sequence[Any]) -> None:
        super().__init__(
            f"{len(values)} versions (siblings): pass a resolver, or resolve .values yourself. "
            "To replace a value instead of adding a version, put it with overwrite=True, or with the context of a get"
        )
        self.values = list(values)

    def about(self, key: bytes, item: bytes | None = None) -> ConflictError:
        """Name the key, or the item of a key, that has the values. Return this error."""
        self.key = key.decode(errors="surrogateescape")
        self.item = None if item is None else item.decode(errors="surrogateescape")
        return self

    def __str__(self) -> str:
        return super().__str__() if self.key is None else f"{_place(self.key, self.item)} has {super().__str__()}"

    def __reduce__(self) -> tuple[object, ...]:
        """Copy and pickle the error by its values. The default would pass the message in their place."""
        return type(self), (self.values,), vars(self)


class DecodeError(DynafastError, ValueError):
    """The codec of a typed view could not decode a stored value. The codec's own error is the ``__cause__``.

    Attributes:
        key: the key, with the view's prefix.
        item: the name of the item, or None if the value is the key's own.
    """

    def __init__(self, reason: str, key: str, item: str | None = None) -> None:
        super().__init__(reason, key, item)
        self.key, self.item = key, item

    def __str__(self) -> str:
        return f"cannot decode the value of {_place(self.key, self.item)}: {self.args[0]}"


def _place(key: str, item: str | None) -> str:
    return f"key {key!r}" if item is None else f"item {item!r} of key {key!r}"


Conflict = ConflictError  # the short name

_BY_CODE: dict[str, type[RequestError]] = {
    "bad-request": BadRequestError,
    "bad-context": BadContextError,
    "too-large": TooLargeError,
    "unauthenticated": AccessDeniedError,
    "forbidden": AccessDeniedError,
    "unavailable": UnavailableError,
    "overloaded": OverloadedError,
    "throttled": ThrottledError,
    "limited": LimitError,
    "uncertain": WriteUncertainError,
    "timeout": RequestTimeoutError,
}


def error_for(code: str, message: str, details: Mapping[str, object]) -> RequestError:
    """Return the exception for an error response. A code without a class of its own gives a `RefusedError`."""
    return _BY_CODE.get(code, RefusedError)(message, details, code=code)
