"""Rare forms of scripts and commands get byte for byte the replies of a real redis-server."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.oracle.resp import command
from tests.redis.servers import Ours, Real, lone_node, redis_server

SCRIPTS = [
    *(
        f"{line}\nreturn 1"
        for line in (
            *("#!lua", "#!lua\r", "#!LUA", "#! lua", "#!lua name=x", "#!lua flags=", "#!lua flags=x"),
            *("#!lua flags=no-writes,", '#!lua "flags=no-writes"', "#!lua flags=allow-oom,no-cluster flags=no-writes"),
        )
    ),
    "#!lua",
    *(
        f"return {result}"
        for result in (
            *("{double=2.5}", "{double=3}", "{double=0.1}", "{double=1/0}", "{double='2'}", "{map=3}", "{set={5}}"),
            *("{map={x={map={[1]=true}}}}", "{set={x=false}}", r"{big_number='7\r7'}", "{big_number=77}"),
            *("{verbatim_string={format='md', string='a'}}", "{verbatim_string={format='longer', string='a'}}"),
            *("{verbatim_string={format='txt'}}", r"{{ok='-fine'}, {ok='a\0b'}, {ok='\255'}, {err='-x y'}}"),
            *("{redis.error_reply(1), redis.status_reply()}", "redis.sha1hex({})", "{function() end, 1}"),
            *("setmetatable({}, {__index = function() return 1 end})", "{pcall(function() return 1, 2, 3 end)}"),
            *("{pcall(error, {err='a b'})}", "type(select(2, pcall(error, {})))"),
            *("{pcall(redis.call, 'incrby', KEYS[1], 'x')}", "{xpcall(function() redis.call('get') end, type)}"),
        )
    ),
]
MANY = [b"%d" % number for number in range(3000)]
COMMANDS = [
    *([name, script.encode(), b"1", b"k"] for script in SCRIPTS for name in (b"EVAL", b"EVAL_RO")),
    [b"EVAL", b"return {#KEYS, redis.call('incr', KEYS[2])}", b"2", b"k", b"k"],
    [b"MSETNX", b"twice", b"1", b"twice", b"2"],
    [b"GET", b"twice"],
    [b"SADD", b"set", *[b"5"] * 3000],
    [b"ZADD", b"zset", *[b"5"] * 6000],
    [b"HSET", b"hash", *[b"5"] * 6000],
    *([*start.split(), *MANY] for start in (b"SMISMEMBER set", b"ZMSCORE zset", b"HMGET hash", b"RPUSHX none")),
    *([*start.split(), *MANY] for start in (b"SREM set", b"ZREM zset", b"HDEL hash", b"ZREM none")),
]


@pytest.fixture
def real(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Real]:
    directory: Path = tmp_path_factory.mktemp("r")
    with redis_server(directory) as path, closing(Real(path)) as connection:
        yield connection


@pytest.fixture
def ours() -> Ours:
    return Ours(lone_node().members[0], all_atomic=True)


@pytest.mark.parametrize("protocol", [b"2", b"3"])
def test_replies_equal_those_of_redis(real: Real, ours: Ours, protocol: bytes) -> None:
    assert ours.reply(b"HELLO", protocol).mark == real.ask(b"HELLO", protocol).mark
    for words in COMMANDS:
        assert ours.reply(*words) == real.ask(*words), words[:4]


def test_a_script_with_the_flag_no_writes_cannot_write(real: Real, ours: Ours) -> None:
    words = b"EVAL", b"#!lua flags=no-writes\nreturn redis.pcall('set', KEYS[1], 1)", b"1", b"k"
    assert (
        ours.reply(*words) == real.ask(*words) == ("-", b"ERR Write commands are not allowed from read-only scripts.")
    )


def test_client_info_has_fields_of_redis_in_their_order(real: Real, ours: Ours) -> None:
    mine, its = (
        [field.split(b"=")[0] for field in ask(b"CLIENT", b"INFO").value.split()] for ask in (ours.reply, real.ask)
    )
    assert mine == [name for name in its if name in mine]
    assert {b"addr", b"laddr", b"age", b"db", b"user"} <= set(mine)


@pytest.mark.parametrize(
    "line",
    [b"SLOWLOG RESET", b"SLOWLOG GET 0", b"SLOWLOG GET -2", b"SLOWLOG GET x"]
    + [b"CLIENT LIST " + rest for rest in (b"x", b"ID", b"ID x", b"ID 99999", b"TYPE x", b"TYPE master")],
)
def test_options_of_slowlog_and_client_list(real: Real, ours: Ours, line: bytes) -> None:
    assert ours.reply(*line.split()) == real.ask(*line.split())


def test_the_replies_of_scripts_that_a_connection_holds_are_bounded(ours: Ours) -> None:
    large = b"local s = string.rep(string.rep('x', 2^10), 2^10) return {%b}" % b",".join([b"s"] * 20)
    ours.send_raw(command(b"MULTI") + command(b"EVAL", large, b"0") * 6 + command(b"EXEC"))
    replies = ours.wait(8)[-1]
    assert [len(reply) for reply in replies[:3]] == [20] * 3
    assert all(reply.startswith("ERR a reply may have at most") for reply in replies[3:])
    assert len(ours.ask(b"EVAL", large, b"0")) == 20
