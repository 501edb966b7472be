"""The keyword options of the methods of sorted maps, for type checkers and editors, and a check of their names."""

from collections.abc import Mapping
from datetime import timedelta
from typing import TypedDict


class Timeout(TypedDict, total=False):
    """What every call takes."""

    timeout: float | timedelta | None


class ReadOptions(Timeout, total=False):
    """Those of `Client.get`."""

    r: int | None
    pr: int | None
    sloppy: bool | None
    degrade: bool | None


class ScanOptions(Timeout, total=False):
    """Those of `Client.scan`."""

    r: int | None


class Quorums(TypedDict, total=False):
    """Those that can have a default."""

    r: int | None
    w: int | None
    pr: int | None
    pw: int | None
    dw: int | None
    sloppy: bool | None
    degrade: bool | None


class ChangeOptions(Quorums, Timeout, total=False):
    """Those of a call that reads and then writes."""


class DeleteOptions(ChangeOptions, total=False):
    """Those of the deletion of an ordinary item."""

    overwrite: bool


class UpdateOptions(ChangeOptions, total=False):
    """Those of `Client.update`."""

    ttl: float | timedelta | None
    keep_ttl: bool


class PutOptions(Timeout, total=False):
    """Those of `Client.put_many`."""

    w: int | None
    pw: int | None
    dw: int | None
    sloppy: bool | None
    degrade: bool | None
    overwrite: bool
    ttl: float | timedelta | None


class Fenced(Timeout, total=False):
    """What every atomic write takes."""

    fence: int | None


class MapPutOptions(PutOptions, Fenced, total=False):
    """Those of a bulk write of items of either kind."""


class MapDeleteOptions(DeleteOptions, Fenced, total=False):
    """Those of the deletion of items of either kind."""


class RenewOptions(ChangeOptions, Fenced, total=False):
    """Those of the renewal of items of either kind."""


class Conditions(Fenced, total=False):
    """Those of `Client.atomic.delete`."""

    if_version: int | None


class AtomicPutOptions(Conditions, total=False):
    """Those of `Client.atomic.put`."""

    if_absent: bool
    ttl: float | timedelta | None


class FeedOptions(Timeout, total=False):
    """Those of `Client.changes`."""

    cursor: bytes | None
    existing: bool
    follow: bool


class Bounds(Timeout, total=False):
    """Which items a call applies to."""

    start: bytes | str | None
    stop: bytes | str | None
    prefix: bytes | str


class RangeOptions(Bounds, ReadOptions, total=False):
    """Those of a range read."""

    reverse: bool
    limit: int | None


class DeleteRangeOptions(Bounds, MapDeleteOptions, total=False):
    """Those of the deletion of a range."""


def check_names(what: str, options: Mapping[str, object], known: type) -> None:
    """Raise TypeError for an option that the class *known* lacks. Python's own error would name an inner function."""
    for name in options:
        if name not in known.__annotations__:
            remedy = "pass it to page()" if name == "cursor" else f"it takes {', '.join(sorted(known.__annotations__))}"
            raise TypeError(f"{what} has no option {name!r}: {remedy}")
