"""Every command of both Redis ports against every kind of token, and what else a Redis port must not give away.

The commands are made from the syntax in the command table. The test trusts neither its flags nor its key positions: it
looks at what a command has changed, and at what its reply shows.
"""

import re
from functools import cache
from hashlib import sha1

import pytest

from dynafast.core.redis.table import NO_AUTH, WRITE, Command, rows
from dynafast.protocol import ATOMIC_PREFIX, database_prefix
from dynafast.protocol.access import NOBODY, Level
from tests.core.access import Issued, made
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe
from tests.core.stories import run_ms
from tests.oracle.resp import Error

TOKENS = {
    "admin": made(Level.ADMIN),
    "write": made(Level.WRITE),
    "read": made(Level.READ),
    "shop-write": made(Level.WRITE, prefix=b"shop:"),
    "shop-read": made(Level.READ, prefix=b"shop:"),
    "expired": made(Level.ADMIN, ends_ms=1),
    "revoked": made(Level.ADMIN, id="revoked"),
}
INVALID = [None, "unknown", "expired", "revoked"]
PORTS = {"redis-0": (True, 0), "redis-5": (True, 5), "resp-0": (False, 0), "resp-1": (False, 1)}
FILLING = {
    "hashes": b"HSET KEY 1 secret",
    "sets": b"SADD KEY 1 secret",
    "zsets": b"ZADD KEY 1 1 2 secret",
    "lists": b"RPUSH KEY 1 secret",
}
SCRIPT = b"return 1"
ARGUMENTS = {"script": SCRIPT, "sha1": sha1(SCRIPT, usedforsecurity=False).hexdigest().encode(), "cursor": b"0"}
ARGUMENTS |= {"min": b"0", "max": b"9", "start": b"0", "stop": b"9", "lex-min": b"-", "lex-max": b"+", "pattern": b"*"}
OWN, OTHER = b"shop:1", b"hidden"


def node() -> Cluster:
    keys = Issued(**TOKENS)
    keys.gone.add("revoked")
    return Cluster(1, partitions=1, replicas=1, r=1, w=1, group=False, keys=keys)


shared_node = cache(node)


def connect(cluster: Cluster, port: str, token: str | None) -> RedisPipe:
    pipe = RedisPipe(cluster.members[0], all_atomic=PORTS[port][0])
    pipe.connection.caller = NOBODY
    pipe.connection.session.select(PORTS[port][1])
    if token is not None:
        assert (pipe.ask(b"AUTH", token.encode()) == "OK") == (token not in INVALID)
    return pipe


def words_of(row: Command, key: bytes) -> list[bytes]:
    """Return the shortest form of a command, with *key* wherever its syntax names a key or a channel."""
    syntax = row.syntax.replace("[key]", "key")
    while "[" in syntax:
        syntax = re.sub(r"\[[^][]*\]", "", syntax)
    names = dict.fromkeys(("key", "channel"), key) | ({"pattern": key + b"*"} if b"SUBSCRIBE" in row.name else {})
    chosen = [word.partition("|")[0] for word in syntax.split()]
    return row.name.split() + [it.encode() if it.isupper() else (ARGUMENTS | names).get(it, b"1") for it in chosen]


def stored(cluster: Cluster) -> dict[bytes, int]:
    page = cluster.members[0].node.cluster.replica.scan(0, b"", 100)
    return {key: record.digest() for key, record in page if b"secret" in record.encode()}


def attempt(port: str, token: str | None, row: Command, key: bytes) -> tuple[str, str, set[bytes]]:
    """Return the error code of a command or "", all that came back, and the keys that it changed."""
    cluster = shared_node()
    admin, pipe = connect(cluster, port, "admin"), connect(cluster, port, token)
    admin.ask(b"DEL", OWN, OTHER)
    for each in (OWN, OTHER):
        filling = FILLING.get(row.family if port != "resp-0" else "", b"SET KEY secret")
        assert not isinstance(admin.ask(*filling.replace(b"KEY", each).split()), Error)
    before = stored(cluster)
    reply = pipe.ask(*words_of(row, key))
    changed = {name for name in (OWN, OTHER) for full, _ in before.items() - stored(cluster).items() if name in full}
    for each in (admin, pipe):
        each.connection.drop()
    return reply.split()[0] if isinstance(reply, Error) else "", repr(reply), changed


@pytest.mark.slow
@pytest.mark.parametrize("port", PORTS)
@pytest.mark.parametrize("row", rows(), ids=lambda row: row.name.decode())
def test_every_command_against_every_token(row: Command, port: str) -> None:
    for token in INVALID:
        code, reply, changed = attempt(port, token, row, OTHER)
        assert code == "NOAUTH" or row.name == b"QUIT", token
        assert not changed
    if row.flags & NO_AUTH:
        return
    full, _, changes = attempt(port, "admin", row, OTHER)
    assert full not in ("NOAUTH", "NOPERM")
    writes = bool(changes or row.flags & WRITE)
    for token in ("write", "read", "shop-write", "shop-read"):
        bounded, reads = token.startswith("shop"), token.endswith("read")
        for key in (OWN, OTHER, b"shop:missing"):
            foreign = bounded and any(word.startswith(OTHER) for word in words_of(row, key))
            code, reply, changed = attempt(port, token, row, key)
            assert (code == "NOPERM") == (foreign or (reads and writes)), (token, key, reply)
            assert changed <= (set() if reads else {OWN} if bounded else {OWN, OTHER}), (token, key)
            assert not bounded or "hidden" not in reply, (token, key)


def test_the_matrix_sees_changes_and_keys() -> None:
    by_name = {row.name: row for row in rows()}
    for port in PORTS:
        assert attempt(port, "write", by_name[b"SET"], OTHER)[2] == {OTHER}
        assert attempt(port, "shop-write", by_name[b"FLUSHALL"], OTHER)[2] == {OWN}
        assert "hidden" in attempt(port, "read", by_name[b"KEYS"], OTHER)[1]


@pytest.mark.parametrize("port", PORTS)
def test_a_pattern_finds_only_the_keys_of_a_prefix_token(port: str) -> None:
    cluster = node()
    connect(cluster, port, "write").ask(b"SET", OTHER, b"v")
    pipe = connect(cluster, port, "shop-write")
    pipe.ask(b"SET", OWN, b"v")
    for pattern in (OWN, OWN[:1] + b"*", OWN[:-1] + b"?", b"*"):
        assert pipe.ask(b"KEYS", pattern) == [OWN]
    assert pipe.ask(b"KEYS", OTHER + b"*") == []


@pytest.mark.parametrize("port", PORTS)
def test_a_pattern_reaches_no_other_kind_of_key(port: str) -> None:
    pipe = connect(node(), port, "write")
    pipe.ask(b"SELECT", b"1")
    pipe.ask(b"SET", b"in-1", b"v")
    pipe.ask(b"SELECT", b"0")
    pipe.ask(b"SET", b"\xffa*b", b"v")
    assert pipe.ask(b"KEYS", b"\xffa\\*b") == pipe.ask(b"KEYS", b"\xff*") == [b"\xffa*b"]
    for start in (ATOMIC_PREFIX, database_prefix(1), ATOMIC_PREFIX + database_prefix(1)):
        assert pipe.ask(b"KEYS", start + b"*") == []


@pytest.mark.parametrize("port", PORTS)
def test_counts_tell_a_prefix_token_nothing_about_other_keys(port: str) -> None:
    cluster = node()
    pipe = connect(cluster, port, "shop-write")
    pipe.ask(b"SET", OWN, b"v")

    def told() -> tuple[object, list[bytes]]:
        lines = pipe.ask(b"INFO").split()
        return pipe.ask(b"DBSIZE"), [it for it in lines if not re.search(rb"time|total_co|connected_clients", it)]

    before = told()
    for other in PORTS:
        connect(cluster, other, "admin").ask(b"MSET", b"a", bytes(100_000), b"b", b"2")
    assert told() == before
    assert before[0] == 1


@pytest.mark.parametrize("subscribe", [b"SUBSCRIBE", b"PSUBSCRIBE"])
@pytest.mark.parametrize("renewed", [False, True])
def test_a_subscription_ends_with_the_token_that_made_it(subscribe: bytes, *, renewed: bool) -> None:
    cluster = node()
    cluster.keys.tokens["leaver"] = made(Level.READ, id="leaver")
    pipe = connect(cluster, "redis-0", "leaver")
    for words in ([b"HELLO", b"3"], [subscribe, b"news"], [b"AUTH", b"read"], *[[subscribe, b"news"]] * renewed):
        pipe.ask(*words)
    run_ms(cluster, 2100)
    assert not pipe.connection.closing
    cluster.keys.gone.add("leaver")
    run_ms(cluster, 2100)
    assert pipe.connection.closing != renewed


@pytest.mark.parametrize("all_atomic", [False, True])
@pytest.mark.parametrize(
    "head", [b"POST / HTTP/1.1", b"SET / HTTP/1.1", b"GET /a b HTTP/1.1\r\nhost: x", b"post", b"*1\r\n$5\r\nHost:"]
)
def test_an_http_request_closes_the_connection_and_runs_nothing(head: bytes, *, all_atomic: bool) -> None:
    member = Cluster(1, replicas=1, r=1, w=1).members[0]
    browser = RedisPipe(member, all_atomic=all_atomic)
    for byte in head + b"\r\n\r\nSET planted yes\r\n":
        browser.send_raw(bytes([byte]))
    assert browser.connection.closing
    pipe = RedisPipe(member, all_atomic=all_atomic)
    assert pipe.ask(b"KEYS", b"*") == []
    assert pipe.ask(b"SET", b"POST", b"HTTP/1.1") == "OK"
