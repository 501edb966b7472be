"""Default quorums reach every request that takes them, and an unavailable call says which quorum would do."""

import asyncio
import pickle
import re
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest

from dynafast import AsyncClient, Client, ConfigError, UnavailableError, Version, WriteUncertainError
from dynafast.protocol import Op
from dynafast.testing import Cluster
from dynafast.text.advice import advice
from tests.client.failures import failures_of
from tests.client.server import Server, wait_until

DEFAULTS = {"r": 3, "pr": 2, "w": 1, "pw": 1, "dw": 1, "sloppy": False}
READS, WRITES = {"r": 3, "pr": 2, "sloppy": False}, {"w": 1, "pw": 1, "dw": 1, "sloppy": False}


def sent(server: Server) -> list[dict[str, Any]]:
    """Return the quorums of the gets and puts since the last time."""
    requests = [item for item in server[0].seen if item[0] in (Op.GET, Op.PUT)]
    server[0].seen.clear()
    return [{name: value for name, value in item[-1].items() if name in DEFAULTS} for item in requests]


def test_every_default_is_sent_and_a_call_wins_over_its_view_and_a_view_over_its_client() -> None:
    with Server() as server, Client(server.addresses, **DEFAULTS) as client, pickle.loads(pickle.dumps(client)) as copy:
        for owner in (client, copy, client.typed("v/"), client.sorted_map("m"), copy.typed("v/").sorted_map("m")):
            for delete in (lambda keys: keys.delete("k"), lambda keys: keys.delete_many(["k"])):
                owner.put("k", "1")
                owner.put_many({"k": "1"}, overwrite=True)
                owner.get("k")
                owner.update("k", lambda _: "2")
                owner.touch("k", 60)
                delete(owner)
                assert sent(server) == [WRITES, WRITES, READS, *[READS, WRITES] * 3]
        view = client.typed("v/", r=2, sloppy=True)
        view.get("k")
        list(view.get_many(["k"], r=1, sloppy=False))
        client.get("k")
        assert sent(server) == [READS | {"r": 2, "sloppy": True}, READS | {"r": 1}, READS]


@pytest.mark.parametrize("bad", [{"r": 0}, {"dw": 99}, {"w": "all"}, {"sloppy": 0}], ids=str)
def test_a_bad_default_is_refused_at_once(bad: dict[str, Any]) -> None:
    for make in (lambda: Client("127.0.0.1:1", **bad), lambda: Client("127.0.0.1:1").typed("v/", **bad)):
        with pytest.raises(ConfigError, match=f"^{next(iter(bad))} must be"):
            make()


@pytest.fixture(scope="module")
def survivor() -> Iterator[Cluster]:
    """One node is left of two replicas."""
    with Cluster(2, replicas=2, partitions=8) as cluster, cluster.client() as client:
        cluster.nodes[1].kill()

        def noticed() -> bool:
            with pytest.raises((UnavailableError, WriteUncertainError)) as raised:
                client.put("probe", "")
            return raised.type is UnavailableError

        wait_until(noticed, "the node misses its peer")
        yield cluster


def test_defaults_keep_every_ordinary_call_available(survivor: Cluster) -> None:
    with survivor.client(r=1, w=1) as client, survivor.client() as plain:
        for view in (client.typed("a/"), plain.typed("b/", r=1, w=1)):
            items = view.sorted_map("k")
            assert view.put_many({"k": 1}) == items.put_many({"i": 1, "j": 2}) == {}
            view.update("k", lambda old: old + 1)
            assert (list(view.scan()), [found.value for _, found in view.items()]) == (["k"], [2])
            assert items.count() == len(list(view.scan_items())) == 2
            assert (items.delete_range(start="j"), view.clear()) == (1, 2)

    async def main() -> list[bytes]:
        async with AsyncClient(survivor.addresses, r=1, w=1, sloppy=False) as client:
            await client.sorted_map("async").put("i", "v")
            return [name async for name in client.sorted_map("async")]

    assert asyncio.run(main()) == [b"i"]


@pytest.mark.parametrize(
    ("call", "options", "remedy"),
    [
        (lambda client, **options: client.put("k", "v", **options), {"pw": 2}, "w=1 and pw=1"),
        (lambda client, **options: client.put("k", "v", **options), {"w": 1, "dw": 2}, "dw=1"),
        (lambda client, **options: client.get("k", **options), {}, "r=1"),
        (lambda client, **options: client.get("k", **options), {"r": 1, "pr": 2}, "pr=1"),
        (lambda client, **options: list(client.scan(**options)), {}, "r=1"),
        (lambda client, **options: client.sorted_map("k").count(**options), {"r": 1, "pr": 2}, "pr=1"),
    ],
)
def test_the_advice_works(survivor: Cluster, call: Any, options: dict[str, int], remedy: str) -> None:
    with survivor.client() as client:
        with pytest.raises(UnavailableError, match=f"reachable 1.*are up, or pass {remedy}: .* (miss|lose)"):
            call(client, **options)
        call(client, **options | {name: int(count) for name, count in re.findall(r"(\w+)=(\d)", remedy)})


@pytest.mark.slow
def test_degrade_is_suggested_where_it_helps(survivor: Cluster) -> None:
    with survivor.client() as client:
        items = client.sorted_map("k")
        for call in (partial(client.get, "k"), partial(client.put, "k", "v", w=1, dw=2), items.count):
            with pytest.raises(UnavailableError, match="pass degrade=True"):
                call()
            call(degrade=True)
        for call in (items.clear, lambda: list(client.scan())):
            with pytest.raises(UnavailableError) as raised:
                call()
            assert "degrade" not in str(raised.value)
        with pytest.raises(UnavailableError, match="pass overwrite=True"):
            items.pop("unseen", None, degrade=True)
        assert items.pop("unseen", None, degrade=True, overwrite=True) is None


def test_atomic_keys_and_restores_are_offered_no_lower_quorum(survivor: Cluster) -> None:
    with survivor.client(r=1, w=1, timeout=2) as client:
        for call in (lambda: client.atomic.get("k"), client.atomic.sorted_map("k").count):
            with pytest.raises(UnavailableError, match="have no lower quorum") as raised:
                call()
            assert str(pickle.loads(pickle.dumps(raised.value))) == str(raised.value)
        (error,) = failures_of(client.restore_many, {"k": [Version(1, 1, 1, bytes(16), b"v")]}, replace=True).values()
        assert str(error) == "b'k' could not be written within 2 s: too few replicas responded"


@pytest.mark.parametrize(
    ("op", "options", "what", "details", "expected"),
    [
        (Op.PUT, {}, "replicas", {"reachable": 1, "full": 2}, "Free disk space, or pass w=1: "),
        (
            Op.PUT,
            {"pw": 2},
            "primaries",
            {"reachable": 0, "lacks": "primaries"},
            "Retry when more nodes are up, or do without pw: ",
        ),
        (Op.GET, {"sloppy": False}, "replicas", {"reachable": 0}, "Retry when more nodes are up, or pass sloppy=True"),
        (Op.GET, {}, "replicas", {"reachable": 0}, "Retry when more nodes are up$"),
        (Op.GET, {}, "replicas", {}, "Retry when more nodes are up$"),
        (Op.CHECK, {}, "replicas", {"reachable": 1}, "$"),
    ],
)
def test_advice_for_rarer_causes(op: Op, options: dict, what: str, details: dict, expected: str) -> None:
    assert re.match(expected, advice(UnavailableError(f"needed 2 {what}", {"needed": 2, **details}), op, options))


@pytest.mark.parametrize(
    ("told", "expected"),
    [
        ({"lacks": "primaries"}, "or pass pw=1: "),
        ({"lacks": "synced"}, "or pass dw=1: "),
        ({"scope": "all-regions"}, "Retry when another region can be reached"),
    ],
)
def test_advice_follows_the_details(told: dict, expected: str) -> None:
    numbers = {"needed": 2, "reachable": 1}
    reworded = advice(UnavailableError("any other words", numbers | told), Op.PUT, {})
    assert expected in reworded
