"""Calls that write keys with the versions that they had in an export."""

from collections.abc import Generator, Iterable, Sequence
from hashlib import blake2b
from io import BytesIO
from typing import Any

from dynafast._ext.client.arguments import (
    as_value,
)
from dynafast._ext.client.messages import Request
from dynafast._ext.clock import to_ms
from dynafast._ext.keys import item_start
from dynafast.client.calls.atomic import AtomicCalls, is_wrong_type
from dynafast.client.calls.base import Step
from dynafast.client.calls.bulk import BulkCalls
from dynafast.client.results import GetResult, PutResult, Restored, Version
from dynafast.errors import (
    BadRequestError,
    DynafastError,
    RefusedError,
    UnavailableError,
)
from dynafast.protocol import ATOMIC_PREFIX, COLLECTION_PREFIX, RESERVED_PREFIX, Op
from dynafast.protocol.limits import TTL_MAX_MS

_ATOMIC_RESERVED = ATOMIC_PREFIX + RESERVED_PREFIX

type _Saved = Sequence[tuple[bytes, Sequence[Version]]]


class RestoreCalls(BulkCalls, AtomicCalls):
    """The import of one batch of keys."""

    __slots__ = ()

    def restore_many(
        self, items: Sequence[tuple[bytes, Sequence[Version]]], *, origin: bytes | None, replace: bool
    ) -> Generator[Step, Any, list[tuple[bytes, Restored | DynafastError]]]:
        """Write several keys with the versions that they once had; see `Client.restore_many`."""
        if self._core.cluster is None or not self._core.time:
            try:
                yield from self._done(None, Request(Op.PING))  # no node has told the cluster and the time yet
            except DynafastError as error:
                return [(key, error) for key, _ in items]
        atomic = [item for item in items if item[0].startswith(ATOMIC_PREFIX)]
        others = [item for item in items if not item[0].startswith(ATOMIC_PREFIX)]
        restored = yield from self._restore(others, origin=origin, replace=replace)
        if atomic:
            restored |= yield from self._restore_atomic(atomic, origin=origin, replace=replace)
        _drop_advice(restored.values())
        return [(key, restored[key]) for key, _ in items]

    def create_many(self, items: _Saved) -> Generator[Step, Any, list[tuple[bytes, Restored | DynafastError]]]:
        """Write the atomic keys that have no value, also deleted ones. The client must have heard from a node."""
        live = {key: self._unexpired(versions) for key, versions in items}
        atomic = {key: versions[-1] for key, versions in live.items() if versions}
        outcomes = yield from self._set_atomic(atomic, replace=False)
        _drop_advice(outcomes.values())
        return [(key, outcomes.get(key, "left")) for key, _ in items]

    def _unexpired(self, versions: Sequence[Version]) -> list[Version]:
        now = self._core.time
        return [version for version in versions if not version.end or to_ms(version.end - now) > 0]

    def _restore(
        self, items: Sequence[tuple[bytes, Sequence[Version]]], *, origin: bytes | None, replace: bool
    ) -> Generator[Step, Any, dict[bytes, Restored | DynafastError]]:
        """Write several keys that are not atomic. If a key comes twice, the later one counts.

        The versions of a key that have not ended are written one after the other, those of different keys together.
        Only the first is refused if the cluster has the key. So the part that an interrupted import has written must be
        recognised: by its write ids, which are made of the old ones.
        """
        if origin == self._core.cluster and not replace:
            there = yield from self._get_all([key for key, _ in items], {}, None)
            return {key: _compared(found) for (key, _), found in zip(items, there, strict=True)}
        now = self._core.time
        left = {key: self._unexpired(versions) for key, versions in items}
        outcomes: dict[bytes, Restored | DynafastError] = {key: "written" if left[key] else "left" for key in left}
        begun: set[bytes] = set()
        several = {} if replace else {key: versions for key, versions in left.items() if len(versions) > 1}
        if several:
            found = yield from self._get_all(list(several), {}, None)
            for key, response in zip(several, found, strict=True):
                if isinstance(response, DynafastError):
                    outcomes[key] = response
                elif response.context is not None:
                    ids = {version.write_id for version in response.versions}
                    rest = [version for version in left[key] if _restored_id(version) not in ids]
                    if ids and len(rest) == len(left[key]) - len(ids):
                        left[key] = rest
                        begun.add(key)
                    if key not in begun or not rest:
                        outcomes[key] = "left"
        first: dict[str, object] = {"overwrite": True} if replace else {"only": True}
        while keys := [key for key, outcome in outcomes.items() if outcome == "written" and left[key]]:
            writes = []
            drawn = BytesIO(self._core.random.randbytes(16 * len(keys)))  # at once: each draw lets other threads run
            for key in keys:
                version = left[key].pop(0)
                options = {} if key in begun else first  # the others go beside the first
                if version.end:
                    options = {**options, "ttl": to_ms(version.end - now)}
                id = _restored_id(version) if key in several else drawn.read(16)
                writes.append((PutResult, key, as_value(version.value), None, options, id))
            begun.update(keys)
            self._renew_limit(None)
            for key, response in zip(keys, (yield from self._paced_together(self._writing, writes)), strict=True):
                if isinstance(response, RefusedError) and response.code == "conflict":
                    outcomes[key] = "left"  # the cluster has the key, or has deleted it
                elif isinstance(response, DynafastError):
                    outcomes[key] = response
        return outcomes

    def _restore_atomic(
        self, items: Sequence[tuple[bytes, Sequence[Version]]], *, origin: bytes | None, replace: bool
    ) -> Generator[Step, Any, dict[bytes, Restored | DynafastError]]:
        """Write several atomic keys, each with its only version, as `_restore` writes others."""
        there = origin == self._core.cluster and not replace
        wanted = {
            key: versions[-1]
            for key, versions in items
            if versions and (not versions[-1].end or to_ms(versions[-1].end - self._core.time) > 0)
        }
        outcomes: dict[bytes, Restored | DynafastError] = {key: "left" for key, _ in items}
        if not replace:
            keys = list(map(_atomic_name, wanted))
            new: dict[bytes, Version] = {}
            for key, state in zip(list(wanted), (yield from self._try_atomic(keys, None)), strict=True):
                if isinstance(state, DynafastError):
                    outcomes[key] = "left" if is_wrong_type(state) else state
                elif there:
                    outcomes[key] = "deleted" if state[0] is None else "left"
                elif not state[1]:  # a key that has a version has a value, or was deleted
                    new[key] = wanted[key]
            wanted = new
        return outcomes | (yield from self._set_atomic(wanted, replace=replace))

    def _set_atomic(
        self, wanted: dict[bytes, Version], *, replace: bool
    ) -> Generator[Step, Any, dict[bytes, Restored | DynafastError]]:
        """Write atomic keys. Without *replace*, one that has a value is "left"."""
        outcomes: dict[bytes, Restored | DynafastError] = dict.fromkeys(wanted, "left")
        if not wanted:
            return outcomes
        asked: list[tuple[Any, ...]] = []
        drawn = BytesIO(self._core.random.randbytes(16 * len(wanted)))  # at once, as in `_restore`
        for stored, version in wanted.items():
            options: dict[str, object] = {} if replace else {"version": 0}
            if stored.startswith(_ATOMIC_RESERVED) and not item_start(stored):
                # Only a Redis command can write a collection, or a key of another database.
                kind = b"collection" if stored.startswith(COLLECTION_PREFIX) else b"string"
                load = [b"LOAD", kind, version.value, b"%d" % to_ms(version.end)]
                asked.append((_atomic_name(stored), "run", [load], options, drawn.read(16)))
                continue
            if version.end:
                options["ttl"] = min(max(1, to_ms(version.end - self._core.time)), TTL_MAX_MS)
            asked.append((stored.removeprefix(ATOMIC_PREFIX), "set", version.value, options, drawn.read(16)))
        self._renew_limit(None)
        for key, response in zip(wanted, (yield from self._paced_together(self._changing, asked)), strict=True):
            if not isinstance(response, DynafastError):
                result: Any = self._changed_to(response)[0] if key.startswith(_ATOMIC_RESERVED) else None  # of LOAD
                refused = isinstance(result, list) and result != ["OK"]
                outcomes[key] = BadRequestError(str(result[0]).removeprefix("-ERR ")) if refused else "written"
            elif replace or not _finds_value(response):
                outcomes[key] = response
        return outcomes


def _finds_value(error: DynafastError) -> bool:
    """Whether a write of an absent atomic key was refused because the key has a value."""
    return is_wrong_type(error) or (isinstance(error, RefusedError) and error.code == "conflict")


def _drop_advice(outcomes: Iterable[object]) -> None:
    """Remove the advice to lower a quorum, since an import takes none."""
    for outcome in outcomes:
        if isinstance(outcome, UnavailableError):
            outcome.advice = ""


def _restored_id(version: Version) -> bytes:
    """Return the write id with which an import writes one of several versions: always the same, but not the old one."""
    return blake2b(version.write_id or version.value, digest_size=16, person=b"import").digest()


def _compared(found: GetResult | DynafastError) -> Restored | DynafastError:
    """Say what an import does with a key in the cluster that its versions come from: nothing, whatever is there."""
    if isinstance(found, DynafastError):
        return found
    return "left" if found else "deleted"


def _atomic_name(exported: bytes) -> bytes:
    """Return the name of an atomic key in an export."""
    return exported.removeprefix(COLLECTION_PREFIX if exported.startswith(COLLECTION_PREFIX) else ATOMIC_PREFIX)
