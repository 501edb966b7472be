"""What callers may do at a node with keys, and when they may no more."""

import pytest

from dynafast._ext.keys import item_key
from dynafast.protocol import ITEM_PREFIX, Op
from dynafast.protocol.access import Level
from tests.core.access import Issued, code, encrypted, made
from tests.core.harness import Cluster, Pipe
from tests.core.redis import RedisPipe

WRITE_ID = bytes(16)


def put(pipe: Pipe, key: bytes) -> object:
    return code(pipe.ask(Op.PUT, key, b"v", None, WRITE_ID, {"overwrite": True}))


def test_a_token_ends_at_its_time_on_an_open_connection() -> None:
    keys = Issued()
    cluster = Cluster(1, replicas=1, r=1, w=1, keys=keys)
    cluster.enter(cluster.members[0])
    now_ms = cluster.members[0].node.coordinator.time >> 16
    keys.tokens["t"] = made(Level.WRITE, ends_ms=now_ms + 30_000)
    pipe = encrypted(cluster)
    assert pipe.hello(token="t")[0] == Op.HELLO
    assert put(pipe, b"k") == "done"
    cluster.run_until(lambda: cluster.members[0].node.coordinator.time >> 16 > now_ms + 32_000, limit_ms=60_000)
    assert put(pipe, b"k") == code(pipe.ask(Op.STATUS, None)) == "unauthenticated"
    late = encrypted(cluster)
    assert code(late.hello(token="t")) == "unauthenticated"


def test_what_is_withdrawn_ends_within_two_seconds() -> None:
    keys = Issued(t=made(Level.ADMIN, id="7"), other=made(Level.READ))
    cluster = Cluster(1, replicas=1, r=1, w=1, keys=keys)
    pipe, other = encrypted(cluster), encrypted(cluster)
    assert pipe.hello(token="t")[0] == other.hello(token="other")[0] == Op.HELLO
    assert put(pipe, b"k") == "done"
    keys.gone.add("7")
    begun = cluster.now_ns
    cluster.run_until(lambda: cluster.now_ns - begun > 2_000_000_000)
    assert put(pipe, b"k") == "unauthenticated"
    assert code(other.ask(Op.GET, b"k", None)) == "done"


@pytest.mark.parametrize("key", [b"user:1", b"user:", b"user", b"vser:1", b""])
@pytest.mark.parametrize("head", ["exact", "indefinite"])
def test_no_encoding_of_a_key_passes_the_prefix(key: bytes, head: str) -> None:
    """CBOR has several encodings for the same bytes; the parser of frequent requests reads only one of them."""
    cluster = Cluster(1, replicas=1, r=1, w=1, keys=Issued(t=made(Level.WRITE, prefix=b"user:")))
    pipe = encrypted(cluster)
    pipe.hello(token="t")
    text = bytes([0x40 + len(key)]) + key
    if head == "indefinite":
        text = b"\x5f" + text + b"\xff"
    for body in (
        b"\x84\x02\x01" + text + b"\xf6",
        b"\x83\x04\x01" + text,
        b"\x87\x07\x01" + text + b"\x63get\xf6\xf6\xa0",
        b"\x87\x07\x01" + text + b"\x63set\x41v\x50" + WRITE_ID + b"\xa0",
    ):
        pipe.send_raw(len(body).to_bytes(4, "big") + body)
        found: list[list[object]] = []

        def there(found: list[list[object]] = found) -> bool:
            found.extend(pipe.answers())
            return bool(found)

        cluster.run_until(there)
        allowed = key.startswith(b"user:")
        assert (code(found[0]) in ("forbidden", "bad-request")) != allowed, (body, found)


def test_plain_callers_are_told_what_to_do() -> None:
    cluster = Cluster(1, replicas=1, r=1, w=1, keys=Issued(t=made(Level.ADMIN)))
    plain = Pipe(cluster.members[0])
    assert "tls://" in str(plain.hello()[3])
    assert plain.connection.closing
    assert "NOAUTH" in str(RedisPipe(cluster.members[0]).ask(b"GET", b"k"))


def test_a_trusting_node_takes_callers_without_keys_and_holds_others_to_their_tokens() -> None:
    cluster = Cluster(1, replicas=1, r=1, w=1, keys=Issued(trusted=True, t=made(Level.READ)))
    plain, reader = Pipe(cluster.members[0]), encrypted(cluster)
    plain.hello()
    reader.hello(token="t")
    assert put(plain, b"k") == "done"
    assert put(reader, b"k") == "forbidden"
    assert RedisPipe(cluster.members[0]).ask(b"SET", b"k", b"v") == "OK"


def test_a_scan_names_no_keys_with_another_prefix() -> None:
    cluster = Cluster(
        1, replicas=1, r=1, w=1, partitions=1, keys=Issued(t=made(Level.READ, prefix=b"user:"), w=made(Level.WRITE))
    )
    writer, reader = encrypted(cluster), encrypted(cluster)
    writer.hello(token="w")
    reader.hello(token="t")
    for number in range(1500):
        assert put(writer, b"hidden%d" % number) == "done"
    assert put(writer, b"user:1") == "done"
    keys, cursor, pages = [], None, 0
    while pages == 0 or cursor is not None:
        answer = reader.ask(Op.SCAN, {"cursor": cursor} if cursor else None)
        assert b"hidden" not in repr(answer).encode()
        keys += answer[2]["keys"]
        cursor = answer[2]["cursor"]
        pages += 1
    assert pages > 1
    assert keys == [b"user:1"]


def test_a_scan_with_a_token_gets_past_the_items_of_other_keys_without_naming_them() -> None:
    keys = Issued(t=made(Level.READ, prefix=b"user:"), w=made(Level.WRITE))
    cluster = Cluster(1, replicas=1, r=1, w=1, partitions=1, keys=keys)
    writer, reader = encrypted(cluster), encrypted(cluster)
    writer.hello(token="w")
    reader.hello(token="t")
    own = [item_key(b"user:1", b"%03d" % number) for number in range(700)]
    others = [item_key(key, b"hidden%d" % number) for key in (b"hidden", b"") for number in range(700)]
    for key in (*own, *others, *(b"hidden%d" % number for number in range(700)), item_key(b"", b"user:2"), b"user:3"):
        assert put(writer, key) == "done"
    for options, expected in [
        ({}, [b"user:3"]),
        ({"items": True}, [*own, item_key(b"", b"user:2"), b"user:3"]),
        ({"prefix": ITEM_PREFIX}, own),
        ({"prefix": item_key(b"", b"")}, [item_key(b"", b"user:2")]),
    ]:
        pages = [reader.ask(Op.SCAN, options)[2]]
        while pages[-1]["cursor"] is not None:
            assert len(pages) < 10
            pages.append(reader.ask(Op.SCAN, {**options, "cursor": pages[-1]["cursor"]})[2])
        assert "hidden" not in repr(pages)
        assert sorted(key for page in pages for key in page["keys"]) == sorted(expected)
    assert reader.ask(Op.SCAN, {"prefix": ITEM_PREFIX + b"hidden"})[2] == "forbidden"
