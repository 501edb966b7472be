"""Scripts on one key take turns, and share a write. No command waits for one that has ended."""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

import pytest

from dynafast.core.redis import scripting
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


# ---- commands that wait share a write


def test_scripts_on_a_hot_key_share_their_writes(scripts: Scripts, monkeypatch: pytest.MonkeyPatch) -> None:
    pipes = connect(scripts, 60)
    writes = []
    monkeypatch.setattr(scripting, "_writing", lambda draft, real=scripting._writing: writes.append(1) or real(draft))
    for pipe in pipes:
        pipe.send(*INCR, b"hot")
    assert [pipe.wait(1)[0] for pipe in pipes] == list(range(1, 61))
    assert len(writes) == 6, "groups of 1, 2, 4, 8, 16 and the rest"


def at_fourth(scripts: Scripts) -> list[RedisPipe]:
    """Send seven increments. Return the last four, which will form a group, once the first of them is running."""
    pipes = connect(scripts, 7)
    cluster = pipes[0].member.cluster
    for pipe in pipes:
        pipe.send(*INCR, b"hot")
    cluster.run_until(lambda: scripts.runs == 3)
    scripts.held = []
    assert [pipe.wait(1)[0] for pipe in pipes[:3]] == [1, 2, 3]
    cluster.run_until(lambda: scripts.runs == 4)
    return pipes[3:]


def test_a_group_learns_its_outcome_although_the_client_of_its_writer_is_gone(scripts: Scripts) -> None:
    *others, writer = at_fourth(scripts)
    scripts.release()
    writer.connection.drop()
    assert writer.connection.abandoned
    assert [pipe.wait(1)[0] for pipe in others] == [4, 5, 6]
    writer.member.cluster.run_until(lambda: writer.connection.lost)
    assert others[0].ask(b"GET", b"hot") == b"7"


def test_a_group_begins_again_if_its_draft_is_lost(scripts: Scripts) -> None:
    first, second, *others = at_fourth(scripts)
    scripts.held.pop()()
    second.connection.drop()
    scripts.release()
    assert [pipe.wait(1)[0] for pipe in (first, *others)] == [4, 5, 6]


def test_a_group_begins_again_after_another_write(scripts: Scripts) -> None:
    pipes = at_fourth(scripts)
    assert RedisPipe(pipes[0].member.cluster.members[1], all_atomic=True).ask(b"INCRBY", b"hot", b"100") == 103
    scripts.release()
    assert [pipe.wait(1)[0] for pipe in pipes] == [105, 106, 107, 104], "the writer keeps the turn"


def test_a_group_shares_the_error_of_its_write(scripts: Scripts) -> None:
    pipes = at_fourth(scripts)
    member, *others = pipes[0].member.cluster.members
    for other in others:
        member.cluster.hold(member, other)
    scripts.release()
    [error] = {pipe.wait(1)[0] for pipe in pipes}
    assert error.count("outcome unknown") == 1


def test_a_draft_expires(scripts: Scripts) -> None:
    pipes, scripts.held = connect(scripts, 3), []
    source = b"local n = redis.call('incr', KEYS[1]) redis.call('pexpire', KEYS[1], ARGV[1]) return n"
    for pipe, ttl_ms in zip(pipes, (b"9000", b"1", b"9000"), strict=True):
        pipe.send(b"EVAL", source, b"1", b"hot", ttl_ms)
    for _ in pipes:
        pipes[0].member.cluster.run_until(lambda: bool(scripts.held))
        run_ms(pipes[0].member.cluster, 10)
        scripts.held.pop()()
    assert [pipe.wait(1)[0] for pipe in pipes] == [1, 2, 1]


def test_a_transaction_that_watches_the_key_joins_no_group(scripts: Scripts) -> None:
    first, second, watcher = connect(scripts, 3)
    watcher.send(b"WATCH", b"hot")
    watcher.wait(1)
    for pipe in (first, second):
        pipe.send(*INCR, b"hot")
    for words in ([b"MULTI"], [*INCR, b"hot"], [b"EXEC"]):
        watcher.send(*words)
    assert (first.wait(1), second.wait(1), watcher.wait(3)[-1]) == ([1], [2], None)


@pytest.mark.parametrize("seed", range(8))
def test_no_increment_is_lost_or_repeated_among_rivals_and_closing_connections(scripts: Scripts, seed: int) -> None:
    rng = Random(seed)
    cluster = Cluster(3, script_runner=scripts)
    scripts.held = []
    waiting: dict[RedisPipe, int] = {}
    counts: list[int] = []
    abandoned = 0
    while len(counts) < 150 or waiting:
        while len(counts) < 150 and len(waiting) < 20:
            pipe = RedisPipe(rng.choices(cluster.members, (8, 2, 1))[0], all_atomic=True)
            pipe.send(*(INCR if rng.random() < 0.97 else [b"INCR"]), b"hot")
            waiting[pipe] = max(counts, default=0)
        while scripts.held and rng.random() < 0.8:
            scripts.held.pop(rng.randrange(len(scripts.held)))()
        if rng.random() < 0.1:
            gone = rng.choice([pipe for pipe in waiting if pipe.connection.pins] or list(waiting))
            gone.connection.drop()
            del waiting[gone]
            abandoned += 1
        cluster.step()
        for pipe in list(waiting):
            for count in pipe.answers():
                assert count > waiting.pop(pipe), "it has missed an increment that was acknowledged before it began"
                counts.append(count)
    assert len(set(counts)) == len(counts)
    total = int(RedisPipe(cluster.members[0], all_atomic=True).ask(b"GET", b"hot"))
    assert max(counts) <= total <= len(counts) + abandoned
