"""Admits the commands that are not direct at the `Gate`. A command or a transaction passes whole, or not at all."""

from collections.abc import Iterable, Sequence

from dynafast._ext.wire.gate import Gate
from dynafast._ext.wire.resp import UNLIMITED
from dynafast.core.redis.steps import Draft
from dynafast.core.redis.table import OPERATIONS, READ, Words
from dynafast.errors import LimitError


def admit_operations(gate: Gate, operations: Iterable[tuple[bytes, Words]]) -> None:
    """Admit operations, each with its stored key. Raises LimitError."""
    costs = [_cost(key, operation) for key, operation in operations if operation[0] not in UNLIMITED]
    if refusal := gate.admit_all(costs):
        raise refusal


def _cost(key: bytes, operation: Words) -> tuple[bytes, int, int, int]:
    if OPERATIONS[operation[0]].flags & READ:
        return key, 1, 0, 0
    return key, 0, 1, len(key) + sum(map(len, operation[1:]))


def script_operation(arguments: Sequence[bytes], *, writes: bool) -> Words:
    """Return the operation that a script counts as, if it must be admitted before it runs."""
    return [b"SET", *arguments] if writes else [b"GET"]


def admit_effect(gate: Gate, key: bytes, arguments: Sequence[bytes], before: Draft, after: Draft) -> LimitError | None:
    """Admit a script by what it has made of its key, before that is written.

    Redis clients renew and release their locks by scripts. These only change an expiry or delete the key, and so pass.
    """
    if before.data is not None and (after.data is None or (after.data == before.data and after.end != before.end)):
        return None
    return gate.admit_all([_cost(key, script_operation(arguments, writes=after.written))])
