"""Numbers that no double can hold get a reply, wherever their command runs."""

import pytest

from dynafast.core.redis import zsets
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe, ask

HUGE = "0xffffffffp999"


@pytest.fixture(params=[1, 3])
def pipe(request):
    pipe = RedisPipe(Cluster(request.param).members[0], all_atomic=True)
    assert ask(pipe, "ZADD z 1 a") == 1
    return pipe


def test_an_overflowing_hexadecimal_number_is_an_error_or_an_infinite_bound(pipe):
    assert "not a valid float" in ask(pipe, f"ZADD z {HUGE} b")
    assert "not a valid float" in ask(pipe, f"INCRBYFLOAT k {HUGE}")
    assert ask(pipe, f"ZCOUNT z -{HUGE} {HUGE}") == 1
    assert ask(pipe, f"ZCOUNT z {HUGE} +inf") == 0


def test_a_handler_that_raises_fails_only_its_command(pipe, monkeypatch):
    monkeypatch.setattr(zsets, "double", lambda *_, **__: 1 / 0)
    assert "out of range" in ask(pipe, "ZADD z 2 b")
    assert "out of range" in ask(pipe, "ZCOUNT z 0 9")
    assert ask(pipe, "ZCARD z") == 1
