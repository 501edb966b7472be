from collections.abc import Iterable
from typing import Any, final

from dynafast._ext.data.change import Change
from dynafast._ext.data.record import Record

__all__ = [
    "ACCEPTED",
    "ChangeOutcome",
    "Register",
    "accepted_record",
    "holds_value",
    "is_atomic_key",
    "is_decided",
    "is_fenced_tombstone",
    "register_of",
]

PROMISED: int
ACCEPTED: int
STEPS: int

@final
class ChangeOutcome:
    @property
    def register(self) -> Register: ...
    @property
    def result(self) -> Any: ...
    @property
    def code(self) -> str | None: ...

@final
class Register:
    @property
    def value(self) -> bytes | None: ...
    @property
    def end(self) -> int: ...
    @property
    def version(self) -> int: ...
    @property
    def forgotten(self) -> int: ...
    @property
    def fence(self) -> int: ...
    @property
    def collection(self) -> bool: ...
    @property
    def end_ms(self) -> int: ...
    @property
    def changes(self) -> tuple[tuple[int, int, int], ...]: ...
    def __init__(
        self,
        value: bytes | None = None,
        *,
        end: int = 0,
        version: int = 0,
        collection: bool = False,
        fence: int = 0,
        forgotten: int = 0,
        changes: Iterable[tuple[int, int, int]] = (),
    ) -> None: ...
    def is_over(self, now: int) -> bool: ...
    def after(self, change: Change, now: int, floor: int) -> ChangeOutcome: ...
    def encode(self) -> bytes: ...

def accepted_record(register: Register, ballot: int) -> Record: ...
def is_fenced_tombstone(object_key: bytes, record: Record) -> bool: ...
def holds_value(record: Record) -> bool: ...
def is_atomic_key(object_key: bytes) -> bool: ...
def is_decided(record: Record) -> bool: ...
def register_of(record: Record) -> Register: ...
