"""`StagedWrites` is a dict in key order."""

import copy
import random
import sys

from dynafast._ext.staging import StagedWrites

# Items share a position, and a short key looks like a longer one that ends in zeros.
KEYS = [start + rest for start in (b"", b"k", bytes(8), b"position", b"\xff" * 8) for rest in (b"", b"\0", b"a", b"ab")]


def test_it_equals_a_sorted_dict():
    rng, staged, model = random.Random(0), StagedWrites(), {}
    for step in range(3000):
        key = rng.choice(KEYS) if step % 2 else rng.randbytes(12)
        assert (key in staged, staged.get(key)) == (key in model, model.get(key))
        staged[key] = model[key] = b"%d" % step
        if step % 700 == 0:
            assert (staged.items(), list(staged), len(staged)) == (sorted(model.items()), sorted(model), len(model))
            staged.clear()
            model.clear()
            assert not staged


def test_it_releases_what_it_no_longer_has():
    key, first, second = (random.randbytes(20) for _ in range(3))
    before = list(map(sys.getrefcount, (key, first, second)))
    staged = StagedWrites()
    staged[key] = first
    staged[key] = second
    assert list(map(sys.getrefcount, (key, first, second))) == [before[0] + 1, before[1], before[2] + 1]
    del staged
    assert list(map(sys.getrefcount, (key, first, second))) == before


def test_a_deep_copy_is_independent():
    staged = StagedWrites()
    staged[b"key"], staged.sequence = b"value", 7
    twin = copy.deepcopy(staged)
    staged.clear()
    assert (twin.items(), twin.sequence) == ([(b"key", b"value")], 7)
