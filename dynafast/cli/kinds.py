"""Points to the other kinds of key when ``get``, ``scan`` or ``count`` finds nothing: each has its own namespace."""

import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

from dynafast import Client
from dynafast._ext.keys import items_prefix
from dynafast.cli.output import note
from dynafast.client.calls import Call
from dynafast.errors import DynafastError, RefusedError
from dynafast.protocol import ATOMIC_PREFIX

LOOK_S = 1.0  # for each kind: a hint must not hold up the command for long


def mention_other_key(client: Client, key: bytes, *, atomic: bool) -> None:
    """Say what else has the name of a missing key."""
    probes: dict[str, Callable[[], object]] = {}
    if atomic:
        probes["an ordinary key has this name: leave out --atomic"] = partial(client.get, key, timeout=LOOK_S)
    else:
        probes["an atomic key has this name: add --atomic"] = partial(_has_atomic_key, client, key)
    probes["the key has items: see dynafast items KEY"] = lambda: client.sorted_map(key).count(limit=1, timeout=LOOK_S)
    probes["the key has atomic items: see dynafast items --atomic KEY"] = lambda: client.atomic.sorted_map(key).count(
        limit=1, timeout=LOOK_S
    )
    _mention(probes)


def mention_other_kinds(client: Client, prefix: bytes, *, atomic: bool, items: bool) -> None:
    """Say what else has a prefix for which a listing with the flags *atomic* and *items* has found nothing."""
    kinds = {
        (False, False): ("there are ordinary keys: use neither --atomic nor --items", prefix),
        (True, False): ("there are atomic keys: list them with --atomic alone", ATOMIC_PREFIX + prefix),
        (False, True): ("there are items: list them with --items alone", items_prefix(prefix)),
        (True, True): ("there are atomic items: use --atomic --items", ATOMIC_PREFIX + items_prefix(prefix)),
    }
    del kinds[atomic, items]
    _mention({hint: partial(_has_any, client, start) for hint, start in kinds.values()})


def _mention(probes: Mapping[str, Callable[[], object]]) -> None:
    with suppress(DynafastError):  # the command has its result, even if atomic keys are unavailable
        for hint, finds in probes.items():
            if finds():
                note(f"dynafast: {hint}")


def _has_atomic_key(client: Client, key: bytes) -> bool:
    try:
        return bool(client.atomic.get(key, timeout=LOOK_S))
    except RefusedError as error:
        return error.code == "wrong-type"  # a Redis collection


def _has_any(client: Client, start: bytes) -> bool:
    """Whether a short scan finds a stored key that begins with *start*."""
    cursor, deadline = None, time.monotonic() + LOOK_S
    while True:
        keys, cursor, _ = client._run(partial(Call.keys, prefix=start, cursor=cursor, r=1, timeout=None))
        if keys or cursor is None or time.monotonic() > deadline:
            return bool(keys)
