"""Scripts on one key take turns, so that none has to run again, and no command waits for one that has ended."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from dynafast.core.redis.steps import Run
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe
from tests.core.stories import run_ms
from tests.redis.servers import InlineScripts

INCR = b"EVAL", b"return redis.call('incr', KEYS[1])", b"1"


class Scripts(InlineScripts):
    """Counts the runs. While `held` is a list, they wait in it."""

    runs = 0
    held: list[Callable[[], None]] | None = None

    def run(self, script: Run, now: int, done: Callable[[Any], None]) -> None:
        self.runs += 1
        run = partial(super().run, script, now, done)
        run() if self.held is None else self.held.append(run)

    def release(self) -> None:
        held, self.held = self.held, None
        for run in held:
            run()


@pytest.fixture
def scripts() -> Scripts:
    return Scripts()


def connect(scripts: Scripts, count: int) -> list[RedisPipe]:
    member = Cluster(3, script_runner=scripts).members[0]
    return [RedisPipe(member, all_atomic=True) for _ in range(count)]


def test_each_script_on_a_hot_key_runs_once_and_in_order(scripts: Scripts) -> None:
    pipes = connect(scripts, 40)
    for pipe in pipes:
        pipe.send(*INCR, b"hot")
    assert [pipe.wait(1)[0] for pipe in pipes] == list(range(1, 41))
    assert scripts.runs == 40


def test_other_keys_and_read_only_scripts_do_not_wait(scripts: Scripts) -> None:
    pipes, scripts.held = connect(scripts, 4), []
    for pipe, words in zip(
        pipes, [(*INCR, b"a"), (*INCR, b"a"), (*INCR, b"b"), (b"EVAL_RO", b"", b"1", b"a")], strict=True
    ):
        pipe.send(*words)
    run_ms(pipes[0].member.cluster, 100)
    assert scripts.runs == 3


@pytest.mark.parametrize("gone", [0, 1])
def test_a_closed_connection_gives_up_its_place(scripts: Scripts, gone: int) -> None:
    pipes, scripts.held = connect(scripts, 3), []
    for pipe in pipes:
        pipe.send(*INCR, b"hot")
    run_ms(pipes[0].member.cluster, 100)
    pipes.pop(gone).connection.drop()
    scripts.release()
    assert [pipe.wait(1)[0] for pipe in pipes] == [1, 2]


def test_a_long_queue_of_commands_that_fail_at_once_does_not_nest(scripts: Scripts) -> None:
    (first, *others), scripts.held = connect(scripts, 1200), []
    for pipe in (first, *others):
        pipe.send(*INCR, b"hot")
    run_ms(first.member.cluster, 100)
    first.member.node.coordinator.draining = True
    scripts.release()
    assert {pipe.wait(1)[0].split()[0] for pipe in others} == {"STOPPING"}


def test_a_wait_is_bounded(scripts: Scripts) -> None:
    (first, second), scripts.held = connect(scripts, 2), []
    for pipe in (first, second):
        pipe.send(*INCR, b"hot")
    assert second.wait(1)[0].startswith("OVERLOADED too many scripts are waiting")
    scripts.release()
    assert (first.wait(1)[0], second.ask(*INCR, b"hot")) == (1, 2)


def test_transactions_that_name_keys_in_opposite_orders_both_finish(scripts: Scripts) -> None:
    pipes = connect(scripts, 2)
    for pipe, keys in zip(pipes, (b"a b", b"b a"), strict=True):
        for words in ([b"MULTI"], *([*INCR, key] for key in keys.split()), [b"EXEC"]):
            pipe.send(*words)
    assert [pipe.wait(4)[-1] for pipe in pipes] == [[1, 2], [1, 2]]
