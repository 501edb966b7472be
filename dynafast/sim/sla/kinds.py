"""The kinds of call that an SLA run can draw: those of the library, and commands at the Redis ports."""

from collections.abc import Callable, Generator, Sequence
from hashlib import blake2b
from typing import Any, NamedTuple

from dynafast.client import atomic_calls
from dynafast.client.calls import Call, CallSteps, Defaults, Step
from dynafast.client.calls.items import Items
from dynafast.client.calls.scan import Segment
from dynafast.client.counters import calls as counters
from dynafast.client.counters.layout import Series
from dynafast.client.locks.tenure import Tenure
from dynafast.errors import DynafastError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sessions.rules import Rules

TTL_S = 3600
TTL_MS = 1000 * TTL_S
BATCH_COUNT = 4
UPDATE = "update"
NEW_CLIENT = "new client"

Verb = Callable[[Call, bytes], CallSteps[Any]]
type Steps = Generator[Step, Any]


def _as_key(_call: Call, key: bytes) -> bytes:
    return key


def _as_atomic(_call: Call, key: bytes) -> bytes:
    return ATOMIC_PREFIX + key


def _as_item(_call: Call, key: bytes) -> bytes:
    return _items(key).wire_key(b"item")


def _as_atomic_item(_call: Call, key: bytes) -> bytes:
    return ATOMIC_PREFIX + Items(key, atomic=True).wire_key(b"item")


def _as_session(call: Call, key: bytes) -> bytes:
    return _rules(call).key(_session_id(key))


class LibraryKind(NamedTuple):
    """A caller makes the *first* call once, and then the *verbs* in turns. *placed* gives the key on the ring."""

    verbs: Sequence[Verb]
    placed: Callable[[Call, bytes], bytes] = _as_key
    first: Verb | None = None


class RedisKind(NamedTuple):
    """A caller sends these *pipelines* in turns. They have semicolons between commands, and KEY for the key."""

    pipelines: Sequence[str]
    is_atomic: bool = False

    def placed(self, call: Call, key: bytes) -> bytes:
        """Return the key on the ring."""
        return _as_atomic(call, key) if self.is_atomic else key


def _items(key: bytes) -> Items:
    return Items(key, atomic=False)


def _get(call: Call, key: bytes) -> CallSteps[Any]:
    return call.get(key)


def _overwrite(call: Call, key: bytes) -> CallSteps[Any]:
    return call.put(key, b"value", overwrite=True)


def _put(call: Call, key: bytes) -> Steps:
    found = yield from call.get(key)
    yield from call.put(key, b"value", found.context)


def _batch(key: bytes) -> list[bytes]:
    return [key + b"+" * number for number in range(BATCH_COUNT)]


def _raise_any(outcomes: Sequence[object]) -> None:
    for outcome in outcomes:
        if isinstance(outcome, DynafastError):
            raise outcome


def _get_many(call: Call, key: bytes) -> Steps:
    found = yield from call.get_many(_batch(key))
    _raise_any([outcome for _, outcome in found])


def _put_many(call: Call, key: bytes) -> Steps:
    failed: dict[bytes, DynafastError] = {}
    yield from call.put_many([(one, b"value") for one in _batch(key)], failed, overwrite=True)
    _raise_any(list(failed.values()))


def _delete_many(call: Call, key: bytes) -> Steps:
    failed: dict[bytes, DynafastError] = {}
    yield from call.delete_many(_batch(key), failed)
    _raise_any(list(failed.values()))


def _put_item(call: Call, key: bytes) -> CallSteps[Any]:
    return _overwrite(call, _as_item(call, key))


def _delete_range(call: Call, key: bytes) -> CallSteps[Any]:
    return call.delete_page(_items(key), None)


def _add(call: Call, key: bytes) -> CallSteps[Any]:
    return counters.add(call, Series(key), 1, {})


def _put_atomic(call: Call, key: bytes) -> CallSteps[Any]:
    return atomic_calls.put(call, key, b"value")


def _put_atomic_item(call: Call, key: bytes) -> CallSteps[Any]:
    return _put_atomic(call, Items(key, atomic=True).wire_key(b"item"))


def _lock(call: Call, key: bytes) -> Steps:
    tenure = Tenure(key, b"holder")
    yield from tenure.take(call, TTL_S)
    yield from tenure.release(call)


def _scan(call: Call, key: bytes) -> Steps:
    _, cursor = yield from call.items(key, None, r=None, timeout=None)
    while cursor is not None:
        _, cursor = yield from call.items(key, cursor, r=None, timeout=None)


def _scan_keys(call: Call, key: bytes) -> Steps:
    segments = [Segment()]
    while segments:
        _, segments, _ = yield from call.segment_keys(key, segments, r=None, timeout=None)


def _scan_atomic(call: Call, key: bytes) -> Steps:
    _, cursor = yield from call.atomic_page(key, None, timeout=None)
    while cursor is not None:
        _, cursor = yield from call.atomic_page(key, cursor, timeout=None)


def _rules(call: Call) -> Rules:
    return Rules(call.tuned(None, Defaults()), "session/", 10 * TTL_MS)


def _session_id(key: bytes) -> str:
    return blake2b(key, digest_size=16).hexdigest()


def _create_session(call: Call, key: bytes) -> CallSteps[Any]:
    return _rules(call).create(b"data", TTL_MS, id=_session_id(key))


def _renew_session(call: Call, key: bytes) -> Steps:
    rules = _rules(call)
    session = yield from rules.load(_session_id(key))
    yield from rules.save(session, b"data", TTL_MS)


def _change_session(call: Call, key: bytes) -> Steps:
    rules = _rules(call)
    session = yield from rules.load(_session_id(key))
    yield from rules.save(session, b"%f" % call.after(0), TTL_MS)


def _log_in_and_out(call: Call, _key: bytes) -> Steps:
    rules = _rules(call)
    session = yield from rules.create(b"data", TTL_MS)
    yield from rules.end(session)


KINDS: dict[str, LibraryKind | RedisKind] = {
    "get": LibraryKind([_get], first=_overwrite),
    "put": LibraryKind([_put]),
    "overwrite": LibraryKind([_overwrite]),
    "delete": LibraryKind([_overwrite, lambda call, key: call.delete(key)]),
    UPDATE: LibraryKind([lambda call, key: call.update(key, lambda _old: b"value")]),
    "touch": LibraryKind([lambda call, key: call.touch(key, TTL_S)], first=_overwrite),
    "batch": LibraryKind([_put_many, _get_many, _delete_many]),
    "item put": LibraryKind([_put_item], _as_item),
    "range": LibraryKind([lambda call, key: call.range_page(_items(key), None)], _as_item, _put_item),
    "range renewal": LibraryKind(
        [lambda call, key: call.renew_page(_items(key), None, ttl=TTL_S)], _as_item, _put_item
    ),
    "range delete": LibraryKind([_put_item, _delete_range], _as_item),
    "counter add": LibraryKind([_add], _as_item),
    "counter add after a delete": LibraryKind([_add, _delete_range], _as_item),
    "counter value": LibraryKind([lambda call, key: counters.read(call, Series(key), {})], _as_item, _add),
    "counter reset": LibraryKind([_add, lambda call, key: counters.reset(call, Series(key), 0)], _as_item),
    "rate limit": LibraryKind([lambda call, key: counters.add_and_read(call, Series(key), 1, {}, {})], _as_item),
    "atomic get": LibraryKind([atomic_calls.read], _as_atomic, _put_atomic),
    "atomic put": LibraryKind([_put_atomic], _as_atomic),
    "atomic delete": LibraryKind([_put_atomic, atomic_calls.delete], _as_atomic),
    "atomic increment": LibraryKind([lambda call, key: atomic_calls.increment(call, key, 1, ttl=None)], _as_atomic),
    "atomic update": LibraryKind(
        [lambda call, key: atomic_calls.update(call, key, lambda _old: b"value", ttl=None)], _as_atomic
    ),
    "atomic range": LibraryKind(
        [_put_atomic_item, lambda call, key: call.range_page(Items(key, atomic=True), None)], _as_atomic_item
    ),
    "lock": LibraryKind([_lock], _as_atomic),
    "scan": LibraryKind([_overwrite, _scan]),
    "scan of keys": LibraryKind([_overwrite, _scan_keys]),
    "atomic scan": LibraryKind([_put_atomic, _scan_atomic], _as_atomic),
    NEW_CLIENT: LibraryKind([_get]),
    "session renewal": LibraryKind([_renew_session], _as_session, _create_session),
    "session change": LibraryKind([_change_session], _as_session, _create_session),
    "login": LibraryKind([_log_in_and_out]),
    "GET": RedisKind(["GET KEY"]),
    "SET": RedisKind(["SET KEY value"]),
    "DEL": RedisKind(["SET KEY value", "DEL KEY"]),
    "EXPIRE": RedisKind(["SET KEY value", f"EXPIRE KEY {TTL_S}", f"EXPIRE KEY {TTL_S}"]),
    "pipeline": RedisKind(["SET KEY value; GET KEY; EXISTS KEY"]),
    "atomic GET": RedisKind(["GET KEY"], is_atomic=True),
    "atomic INCR": RedisKind(["INCR KEY"], is_atomic=True),
    "atomic SET NX": RedisKind([f"SET KEY value NX EX {TTL_S}", "DEL KEY"], is_atomic=True),
    "atomic HSET": RedisKind(["HSET KEY field value", "HGET KEY field"], is_atomic=True),
}
