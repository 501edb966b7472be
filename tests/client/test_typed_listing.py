"""A view lists, watches and clears only its values."""

import uuid

import pytest

from dynafast import LockHeldError
from dynafast.testing import Cluster

# Release 0.6.0 takes a lock by putting 16 random bytes with a TTL, if the key has no value.
UNMARKED_ID = bytes(range(240, 256))


@pytest.fixture(scope="module")
def client():
    with Cluster(1, partitions=4, options=["--feed", "1h"]) as cluster, cluster.client() as client:
        yield client


@pytest.fixture
def prefix(request):
    return f"{request.node.name}/"


def listed(view):
    keys = sorted(view.scan())
    assert sorted(key for key, _ in view.items()) == keys
    assert sorted(change.key for change in view.changes(existing=True, follow=False)) == keys
    return keys


def test_locks_of_both_releases_exclude_each_other_and_are_no_values(client, prefix):
    view = client.typed(prefix).atomic
    view.put("value", 1)
    client.atomic.put(f"{prefix}old", UNMARKED_ID, ttl=600, if_absent=True)
    with view.lock("new", 600), client.atomic.lock(f"{prefix}raw", 600):
        assert listed(view) == ["value"]
        assert (view.clear(), listed(view)) == (1, [])
        assert sorted(client.atomic.scan(prefix)) == [f"{prefix}{name}".encode() for name in ("new", "old", "raw")]
        with pytest.raises(LockHeldError), view.lock("old", 600, timeout=0):
            pass


def test_values_that_resemble_a_lock_are_values(client, prefix):
    ids = client.typed(f"{prefix}ids/", (lambda id: id.bytes, lambda data: uuid.UUID(bytes=data))).atomic
    ids.put("id", uuid.UUID(bytes=UNMARKED_ID), ttl=600)
    assert (listed(ids), ids.clear()) == (["id"], 1)
    client.atomic.put(f"{prefix}permanent", UNMARKED_ID)
    client.atomic.put(f"{prefix}text", "sixteen letters!", ttl=600)
    client.atomic.put(f"{prefix}word", "dynafast-lock:", ttl=600)
    numbers = client.typed(prefix, int).atomic
    assert (sorted(numbers.scan()), numbers.clear()) == (["permanent", "text", "word"], 3)


def test_clear_leaves_counters_and_counts_only_values(client, prefix):
    view = client.typed(prefix)
    view.put("ada", 1)
    view.sorted_map("bob").put("milk", 1)
    view.counter("ada").add(5)
    assert (view.clear(), list(view.scan()), list(view.scan_items())) == (2, [], [])
    assert view.counter("ada").value() == 5
