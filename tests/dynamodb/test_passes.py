"""A pass rests in proportion to its work, but not for a stall."""

from random import Random
from types import SimpleNamespace

import pytest

from dynafast.dynamodb.background import passes
from dynafast.dynamodb.steps import Context, Pause

ONE_SHARD = SimpleNamespace(prefix="t", shards=1, key=lambda _shard: b"key")


@pytest.mark.parametrize(("took_s", "rest_s"), [(0.5, 9.5), (3600.0, 60.0)])
def test_the_rest_after_a_batch_has_a_bound(took_s, rest_s):
    clock = SimpleNamespace(now=0.0)
    context = Context(time=lambda: clock.now, monotonic=lambda: clock.now, random=Random(1))
    steps = passes.run(context, ONE_SHARD, passes.each_row(print), rest=19)
    next(steps)
    clock.now = took_s
    assert steps.send(([], None)) == Pause(rest_s)
