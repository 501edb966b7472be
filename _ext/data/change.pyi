from collections.abc import Callable
from typing import Any, final

__all__ = ["Change"]

@final
class Change:
    @property
    def action(self) -> int: ...
    @property
    def argument(self) -> object: ...
    @property
    def name(self) -> int: ...
    @property
    def sent(self) -> int: ...
    @property
    def ttl_ms(self) -> int: ...
    @property
    def version(self) -> int: ...
    @property
    def bound(self) -> bool: ...
    @property
    def fence(self) -> int: ...
    @property
    def until(self) -> int: ...
    @property
    def settles(self) -> bool: ...
    def __init__(
        self,
        action: int,
        argument: object = None,
        *,
        write_id: bytes | None = None,
        sent: int = 0,
        ttl_ms: int = 0,
        version: int | None = None,
        fence: int = 0,
        repeat: bool = False,
        until: int = 0,
        settles: bool = False,
        function: Callable[..., Any] | None = None,
    ) -> None: ...
