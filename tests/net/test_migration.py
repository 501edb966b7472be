"""A node converts a store of an earlier format at its start, or refuses. tests/upgrade opens real ones."""

from functools import partial
from types import SimpleNamespace

import pytest
import trio

from dynafast._ext.keys import item_key
from dynafast.config import load
from dynafast.errors import ConfigError, StoreFormatError
from dynafast.net.migration import ENABLED_KEY, migrate
from dynafast.net.start import begin, create_cluster
from dynafast.protocol import ATOMIC_PREFIX, RESERVED_PREFIX, Op
from dynafast.protocol.address import Address
from dynafast.storage.interface import FORMAT_KEY, Batch, Family
from dynafast.storage.memory import MemoryStore
from tests.core.harness import Cluster
from tests.core.stories import okey

CURRENT = (b"5", b"5")


def with_format(store, stored, enabled=None):
    batch = Batch()
    batch.put(Family.META, FORMAT_KEY, stored)
    if enabled is not None:
        batch.put(Family.META, ENABLED_KEY, enabled)
    store.write(batch)
    store.sync()
    return store


def format_of(store):
    return store.read(Family.META, FORMAT_KEY), store.read(Family.META, ENABLED_KEY)


def run(store, **hellos):
    async def greet(member):
        return hellos[member.name]

    trio.run(migrate, store, [SimpleNamespace(name=name) for name in hellos], greet)


def store_with(key, *, deleted=False):
    """Return a store of format 2 that has a record under a key which today's nodes refuse."""
    cluster = Cluster(1, replicas=1, r=1, w=1)
    client, member = cluster.client(0), cluster.members[0]
    is_atomic = key.startswith(ATOMIC_PREFIX)
    for number, value in enumerate([b"value", None] if deleted else [b"value"]):
        id = bytes([number + 1]) * 16
        if is_atomic:
            assert client.ask(Op.CHANGE, b"plain", "set" if value else "delete", value, id, {"fence": 7})[0] == Op.OK
        else:
            assert client.ask(Op.PUT, b"plain", value, None, id, {"overwrite": True})[0] == Op.WRITTEN
    replica = member.node.cluster.replica
    replica.merge(bytes(8) + key, replica.read(okey(ATOMIC_PREFIX * is_atomic + b"plain")))
    return with_format(member.store, b"2")


@pytest.mark.parametrize("entries", [(b"2", None), (b"3", None), (b"3", b""), (b"4", b"4"), (b"5", b"4")])
def test_a_store_is_converted_if_the_others_are_down_or_converted(entries):
    store = with_format(MemoryStore(), *entries)
    run(store, down=None, converted={"stage": 7})
    assert format_of(store) == CURRENT


@pytest.mark.parametrize("hello", [{}, {"stage": 0}, {"stage": 6}])
def test_a_member_that_runs_in_an_earlier_format_is_named_with_both_remedies(hello):
    store = with_format(MemoryStore(), b"4", b"4")
    with pytest.raises(ConfigError, match=r"node behind still runs .* run dynafast upgrade .* Or stop all nodes"):
        run(store, down=None, behind=hello)
    assert format_of(store) == (b"4", b"4")


def test_a_current_store_greets_nobody():
    store = with_format(MemoryStore(), *CURRENT)
    run(store, behind={"stage": 0})
    assert format_of(store) == CURRENT


def test_a_format_that_was_never_released_is_refused():
    with pytest.raises(StoreFormatError, match="format version 1"):
        run(with_format(MemoryStore(), b"1"))


@pytest.mark.parametrize("key", [RESERVED_PREFIX + b"x", ATOMIC_PREFIX + RESERVED_PREFIX, item_key(b"k", b"name")])
def test_a_reserved_key_of_format_2_must_be_deleted_first(key):
    store = store_with(key)
    with pytest.raises(ConfigError, match=r"dynafast-reserved.* Start this node with release 0.5.0"):
        run(store)
    assert format_of(store) == (b"2", None)
    store = store_with(key, deleted=True)
    run(store)
    assert format_of(store) == CURRENT


@pytest.mark.parametrize("start", [begin, create_cluster])
def test_a_store_that_an_earlier_release_has_left_without_a_cluster_is_converted_before_it_gets_one(start):
    store = with_format(MemoryStore(), b"2")
    settings = load({"data": "unused"}, environ={})
    trio.run(partial(start, settings, store, name="new", address=Address("127.0.0.1", 1)))
    assert format_of(store) == CURRENT
