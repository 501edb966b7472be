"""A highly available, eventually consistent key-value store after Amazon's Dynamo: the public names.

`Client` is the blocking client, `AsyncClient` the client for trio and asyncio. `dynafast.testing` starts a real cluster
for tests. Importing this module loads neither trio nor anyio nor any part of the server.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from dynafast import _python  # noqa: F401 - refuses an unsupported Python before anything else fails
from dynafast.client.blocking import Client
from dynafast.client.calls.apply import State
from dynafast.client.feed import Change, ChangePage
from dynafast.client.maps.aio import AsyncAtomicSortedMap, AsyncSortedMap
from dynafast.client.maps.blocking import AtomicSortedMap, SortedMap
from dynafast.client.results import AtomicValue, GetResult, Page, PutResult, Receipt, Version, lww
from dynafast.client.typed.aio import AsyncTypedAtomic, AsyncTypedAtomicMap, AsyncTypedMap, AsyncTypedView
from dynafast.client.typed.blocking import TypedAtomic, TypedAtomicMap, TypedMap, TypedView
from dynafast.client.typed.values import TypedAtomicValue, TypedChange, TypedChangePage, TypedResult
from dynafast.errors import (
    AccessDeniedError,
    BackupError,
    BadContextError,
    BadCursorError,
    BadRequestError,
    BulkError,
    ConfigError,
    Conflict,
    ConflictError,
    DecodeError,
    DynafastError,
    FeedGapError,
    IncompleteChangeError,
    IncompleteError,
    LimitError,
    LockHeldError,
    LockLostError,
    NotReachedError,
    OverloadedError,
    RefusedError,
    RequestError,
    RequestTimeoutError,
    ThrottledError,
    TooLargeError,
    UnavailableError,
    WriteUncertainError,
)

if TYPE_CHECKING:
    from dynafast.client.aio import AsyncClient
    from dynafast.client.counters.aio import AsyncCounter
    from dynafast.client.counters.blocking import Counter
    from dynafast.client.locks.aio import AsyncLock
    from dynafast.client.locks.blocking import Lock
    from dynafast.copies.api import (
        BackupResult,
        PrefixChanges,
        Progress,
        RestoreResult,
        TableOutcome,
        backup,
        mirror,
        restore,
    )

__version__ = "0.7.0.dev0"

__all__ = [
    "AccessDeniedError",
    "AsyncAtomicSortedMap",
    "AsyncClient",
    "AsyncCounter",
    "AsyncLock",
    "AsyncSortedMap",
    "AsyncTypedAtomic",
    "AsyncTypedAtomicMap",
    "AsyncTypedMap",
    "AsyncTypedView",
    "AtomicSortedMap",
    "AtomicValue",
    "BackupError",
    "BackupResult",
    "BadContextError",
    "BadCursorError",
    "BadRequestError",
    "BulkError",
    "Change",
    "ChangePage",
    "Client",
    "ConfigError",
    "Conflict",
    "ConflictError",
    "Counter",
    "DecodeError",
    "DynafastError",
    "FeedGapError",
    "GetResult",
    "IncompleteChangeError",
    "IncompleteError",
    "LimitError",
    "Lock",
    "LockHeldError",
    "LockLostError",
    "NotReachedError",
    "OverloadedError",
    "Page",
    "PrefixChanges",
    "Progress",
    "PutResult",
    "Receipt",
    "RefusedError",
    "RequestError",
    "RequestTimeoutError",
    "RestoreResult",
    "SortedMap",
    "State",
    "TableOutcome",
    "ThrottledError",
    "TooLargeError",
    "TypedAtomic",
    "TypedAtomicMap",
    "TypedAtomicValue",
    "TypedChange",
    "TypedChangePage",
    "TypedMap",
    "TypedResult",
    "TypedView",
    "UnavailableError",
    "Version",
    "WriteUncertainError",
    "backup",
    "lww",
    "mirror",
    "restore",
]


_COPIES = ("BackupResult", "PrefixChanges", "Progress", "RestoreResult", "TableOutcome", "backup", "mirror", "restore")
_LAZY = {
    "AsyncClient": "client.aio",
    "AsyncCounter": "client.counters.aio",
    "AsyncLock": "client.locks.aio",
    "Counter": "client.counters.blocking",
    "Lock": "client.locks.blocking",
    **dict.fromkeys(_COPIES, "copies.api"),
}


def __getattr__(name: str) -> Any:
    """Import some names on first use: importing anyio alone takes longer than importing all the rest."""
    if name not in _LAZY:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    globals()[name] = getattr(import_module(f"dynafast.{_LAZY[name]}"), name)
    return globals()[name]
