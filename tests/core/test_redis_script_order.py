"""An EVALSHA finds the script of any earlier EVAL on its connection, as in Redis."""

import pytest

from dynafast.core.redis import script_cache
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe
from tests.oracle import resp
from tests.redis.servers import InlineScripts

INCREMENT = b"return redis.call('incr', KEYS[1])"


@pytest.fixture
def pipe():
    return RedisPipe(Cluster(3, script_runner=InlineScripts()).members[0], all_atomic=True)


def send(pipe, commands, *, transaction):
    """Send all commands at once, and return their replies."""
    commands = [[b"MULTI"], *commands, [b"EXEC"]] if transaction else commands
    pipe.send_raw(b"".join(resp.command(*words) for words in commands))
    replies = pipe.wait(len(commands))
    return replies[-1] if transaction else replies


def calls(source, keys):
    digest = script_cache.digest_of(source)
    return [[b"EVAL", source, b"1", b"first"], *([b"EVALSHA", digest, b"1", key] for key in keys)]


@pytest.mark.parametrize("transaction", [False, True])
def test_the_script_is_known_before_its_eval_has_run(pipe, transaction):
    pipe.send(b"SET", b"b", b"10")
    pipe.wait(1)
    commands = [[b"EVAL", b"return 0", b"1", b"b"], *calls(INCREMENT, [b"b", *(b"%d" % key for key in range(8))])]
    assert send(pipe, commands, transaction=transaction) == [0, 1, 11, *[1] * 8]


@pytest.mark.parametrize("transaction", [False, True])
def test_later_scripts_do_not_evict_it_before_its_evalsha_has_run(pipe, monkeypatch, transaction):
    monkeypatch.setattr(script_cache, "SCRIPTS_MAX", 1)
    commands = [*calls(INCREMENT, [b"a"]), [b"EVAL", b"return 7", b"0"]]
    assert send(pipe, commands, transaction=transaction) == [1, 1, 7]


@pytest.mark.parametrize("transaction", [False, True])
def test_a_script_that_does_not_compile_stays_unknown(pipe, transaction):
    first, second = send(pipe, calls(b"return (", [b"a"]), transaction=transaction)
    assert (first.startswith("ERR Error compiling"), second.startswith("NOSCRIPT")) == (True, True)
    assert pipe.ask(b"SCRIPT", b"EXISTS", script_cache.digest_of(b"return (")) == [0]


def test_a_script_that_fails_is_known_and_a_discarded_one_is_not(pipe):
    failing = b"return redis.error_reply('ERR no')"
    assert send(pipe, calls(failing, [b"a"]), transaction=False) == ["ERR no"] * 2
    send(pipe, [[b"MULTI"], *calls(INCREMENT, []), [b"DISCARD"]], transaction=False)
    assert pipe.ask(b"SCRIPT", b"EXISTS", *map(script_cache.digest_of, (failing, INCREMENT))) == [1, 0]
