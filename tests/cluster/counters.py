"""Counters whose lanes end and are folded within seconds, for tests on real nodes."""

import dynafast
from dynafast.client.counters.layout import Series, Tuning
from tests.cluster.load import eventually

SOON = Tuning(lease_min_ms=200, lease_max_ms=500, margin_ms=2000, delay_ms=500, pause_s=0.1, ripe_count=2)


def quick(client, key, tuning=SOON):
    """Return the permanent counter of a key, with another tuning."""
    return dynafast.Counter(Series(key, 0, tuning), client._run)


def add_in_new_lane(client, key, amount):
    """Add as a new process would, to a lane that ends after about a second."""
    client._core.counters = None
    quick(client, key, SOON._replace(ripe_count=10**9)).add(amount, timeout=1)


def names(client, key):
    """Return the last part of the name of each item."""
    return [name.rpartition(b"/")[2] for name in client.sorted_map(key)]


def fold_completely(client, key, expected):
    """Read a counter until no lane is left. Each read must show the *expected* count."""

    def is_folded():
        assert quick(client, key, SOON._replace(ripe_count=1)).value() == expected
        return set(names(client, key)) <= {b"base", b"zero"}

    eventually(is_folded, f"{key} is folded", every_s=0.1)
