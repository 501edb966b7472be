"""The option ``ahead`` of RANGE names only keys that a RANGE would find empty."""

from typing import Any

import pytest

from dynafast._ext.keys import item_key
from dynafast.protocol import Op
from dynafast.protocol.access import Level
from dynafast.protocol.limits import AHEAD_MAX_COUNT, ITEM_KEY_MAX
from tests.core.access import Issued, code, encrypted, made
from tests.core.harness import Cluster, Pipe
from tests.core.items import write
from tests.core.stories import holders

KEYS = [b"shard/%d" % number for number in range(AHEAD_MAX_COUNT)]


def ask(pipe: Pipe, ahead: object, key: bytes = b"k", **options: Any) -> Any:
    return pipe.ask(Op.RANGE, key, {"atomic": True, "ahead": ahead, **options})


def empty(pipe: Pipe, ahead: list[bytes], key: bytes = b"k", **options: Any) -> list[bytes]:
    response = ask(pipe, ahead, key, **options)
    assert response[0] == Op.OK, response
    return [ahead[index] for indexes in response[2][4:] for index in indexes]


def test_a_node_alone_names_the_keys_without_atomic_items() -> None:
    pipe = Cluster(1).client(0)
    assert empty(pipe, KEYS) == KEYS
    write(pipe, KEYS[1], b"", atomic=True)
    write(pipe, KEYS[12], b"\xff\xff", atomic=True)
    write(pipe, KEYS[2], b"ordinary")
    assert empty(pipe, KEYS, start=b"a", stop=b"b") == [key for key in KEYS if key not in (KEYS[1], KEYS[12])]


def test_the_search_ends_at_the_limit() -> None:
    pipe = Cluster(1).client(0)
    write(pipe, KEYS[1], b"a", atomic=True)
    write(pipe, KEYS[3], b"a", atomic=True)
    assert empty(pipe, KEYS, limit=1) == [KEYS[0]]
    assert empty(pipe, KEYS, limit=2) == [KEYS[0], KEYS[2]]


def test_a_node_says_nothing_of_keys_that_another_holds() -> None:
    cluster = Cluster(2, replicas=1, r=1, w=1)
    own = [key for key in KEYS if holders(cluster, item_key(key, b"")) == holders(cluster, item_key(b"k", b""))]
    assert 0 < len(own) < len(KEYS)
    for number in range(2):
        assert empty(cluster.client(number), KEYS) == own


def test_a_replica_among_several_says_nothing() -> None:
    assert empty(Cluster(3).client(0), KEYS) == []


@pytest.mark.parametrize(
    ("ahead", "options", "error"),
    [
        ([], {}, "done"),
        ([b"a"], {"atomic": False}, "bad-request"),
        (b"a", {}, "bad-request"),
        (["a"], {}, "bad-request"),
        ([*KEYS, b"a"], {}, "bad-request"),
        ([b"a" * ITEM_KEY_MAX], {}, "too-large"),
    ],
)
def test_the_option_is_checked(ahead: object, options: dict[str, bool], error: str) -> None:
    assert code(ask(Cluster(1).client(0), ahead, **options)) == error


def test_a_token_must_cover_every_key() -> None:
    issued = Issued()
    issued.tokens = {"some": made(Level.READ, prefix=b"shard/")}
    pipe = encrypted(Cluster(1, replicas=1, r=1, w=1, keys=issued))
    pipe.hello(token="some")
    assert empty(pipe, KEYS, KEYS[0]) == KEYS
    for key in (KEYS[0], b""):
        for foreign in (b"other", b""):
            assert code(ask(pipe, [KEYS[1], foreign], key)) == "forbidden"
