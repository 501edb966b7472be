"""What Redis runs atomically across keys is refused, unless the operator has accepted that it runs key by key."""

import pytest

from dynafast.core.redis.table import INDEPENDENT, Kind, rows
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe, ask
from tests.redis.servers import InlineScripts

# Each has the keys a and b.
ACROSS_KEYS = [
    "MSET a 1 b 2",
    *(f"{name} a b" for name in ("SUNION", "SINTER", "SDIFF")),
    *(f"{name} 2 a b" for name in ("SINTERCARD", "ZUNION", "ZINTER", "ZDIFF", "ZINTERCARD")),
]
NEVER_ACROSS_KEYS = ["MSETNX a 1 b 2", "LMOVE a b LEFT LEFT", "RPOPLPUSH a b", "LMPOP 2 a b LEFT", "ZMPOP 2 a b MIN"]


def connect(*, key_by_key=False, all_atomic=True):
    member = Cluster(1, replicas=1, r=1, w=1, script_runner=InlineScripts()).members[0]
    return RedisPipe(member, all_atomic=all_atomic, key_by_key=key_by_key)


def names_the_remedies(reply):
    return "pipeline(transaction=False)" in reply and "--redis-key-by-key" in reply


def test_every_command_with_several_keys_is_listed_here():
    several = {row.name.decode(): row.flags for row in rows() if row.kind is Kind.KEYS}
    independent = {name for name, flags in several.items() if flags & INDEPENDENT}
    assert independent == {"MGET", "DEL", "UNLINK", "EXISTS", "TOUCH"}
    assert several.keys() - independent == {line.split()[0] for line in ACROSS_KEYS + NEVER_ACROSS_KEYS}


@pytest.mark.parametrize("line", ACROSS_KEYS)
def test_a_command_takes_several_keys_only_with_the_setting(line):
    pipe = connect()
    assert names_the_remedies(ask(pipe, line))
    assert ask(pipe, "EXISTS a b") == 0
    assert ask(pipe, line.replace(" b", " a")) in ("OK", 0, [])
    assert ask(connect(key_by_key=True), line) in ("OK", 0, [])


@pytest.mark.parametrize("line", NEVER_ACROSS_KEYS)
def test_the_setting_allows_nothing_in_which_one_key_depends_on_another(line):
    assert "cannot be changed atomically" in ask(connect(key_by_key=True), line)


def test_where_the_last_write_wins_mset_takes_one_key_too():
    pipe = connect(all_atomic=False)
    assert names_the_remedies(ask(pipe, "MSET a 1 b 2"))
    assert ask(pipe, "MSET a 1 a 2") == "OK"
    assert ask(pipe, "MGET a b") == [b"2", None]
    assert ask(pipe, "DEL a b") == 1


@pytest.mark.parametrize("second", ["INCR b", "GET b", "MGET a b", "DEL b a", "EVAL return 1 b"])
def test_a_transaction_across_keys_does_nothing(second):
    pipe = connect()
    assert [ask(pipe, line) for line in ("MULTI", "INCR a")] == ["OK", "QUEUED"]
    assert names_the_remedies(ask(pipe, second))
    assert ask(pipe, "INCR a") == "QUEUED"
    aborted = ask(pipe, "EXEC")
    assert aborted.startswith("EXECABORT")
    assert names_the_remedies(aborted)
    assert ask(pipe, "EXISTS a b") == 0


def test_each_transaction_may_have_a_key_of_its_own_and_commands_without_keys():
    pipe = connect()
    for key in "ab":
        lines = ["MULTI", f"MSET {key} 1", "PUBLISH news x", f"EXISTS {key} {key}", "EVAL return 0", "EXEC"]
        assert [ask(pipe, line) for line in lines][-1] == ["OK", 0, 2, None]


def test_database_0_of_resp_says_what_works_for_several_keys():
    pipe = connect(all_atomic=False)
    assert ask(pipe, "MSETNX a 1 b 2").endswith("pipeline(transaction=False)")
    assert "pipeline" not in ask(pipe, "INCR a")
    assert ask(pipe, "MULTI") == "OK"
    assert ask(pipe, "SET a 1").endswith("pipeline(transaction=False)")
    assert ask(pipe, "EXEC").endswith("pipeline(transaction=False)")
