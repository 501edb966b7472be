from collections.abc import Callable, Iterable, Sequence
from datetime import timedelta
from typing import Any

from typing_extensions import disjoint_base

from dynafast._ext.client.core import Core
from dynafast._ext.client.exchange import Batch, Exchange
from dynafast._ext.client.messages import Done, Found, Response, Written

__all__ = ["Caller"]

@disjoint_base
class Caller:
    has_derived_ttl: bool
    _core: Core
    _deadline: float
    _owner: Any
    _resolver: Callable[[list[bytes]], bytes] | None
    def __init__(self, core: Core, owner: Any, resolver: Callable[[list[bytes]], bytes] | None = None) -> None: ...
    def _limit(self, timeout: float | timedelta | None) -> None: ...
    def _reading[F: Found](self, result: type[F], key: bytes | str, options: dict[str, object]) -> Exchange[F]: ...
    def _writing[W: Written](
        self,
        result: type[W],
        key: bytes | str,
        value: bytes | str | None,
        context: bytes | None,
        options: dict[str, object],
        id: bytes | None,
    ) -> Exchange[W]: ...
    def _changing(
        self, key: bytes | str, action: str, argument: object, options: dict[str, object], id: bytes | None = None
    ) -> Exchange[Done]: ...
    def reading_for_update(self, key: bytes | str) -> Exchange[Done]: ...
    def reading_range(self, key: bytes, options: dict[str, object]) -> Exchange[Done]: ...
    def _together[A: Response](
        self, begin: Callable[..., Exchange[A]], requests: Iterable[tuple[Any, ...]]
    ) -> Batch[A]: ...
    def _writing_all[W: Written](
        self,
        result: type[W],
        writes: Sequence[tuple[bytes, bytes | None, bytes | None]],
        options: dict[str, object],
    ) -> Batch[W]: ...
    def _writing_items[W: Written](
        self,
        result: type[W],
        head: bytes,
        rows: list[tuple[bytes, bytes | None]],
        value: bytes | None,
        options: dict[str, object],
    ) -> Batch[W]: ...
