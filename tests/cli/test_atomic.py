"""``get``, ``put`` and ``delete`` with ``--atomic``, against a real node."""

import time
from collections.abc import Iterator

import pytest

from dynafast import Client
from dynafast.cli.main import Exit
from dynafast.testing import Cluster
from tests.cli.conftest import Command


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, partitions=8) as cluster:
        yield cluster


@pytest.fixture
def client(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    monkeypatch.setenv("DYNAFAST_AT", cluster.addresses[0])
    with cluster.client() as client:
        yield client


def test_an_atomic_key_is_separate_from_the_ordinary_one(client: Client, run: Command) -> None:
    assert run("put", "--atomic", "a", "-", stdin=b"\xff\n").status == 0
    assert client.atomic.get(b"a").value == run("get", "--atomic", "a").out == b"\xff\n"
    assert run("get", "a").status == Exit.NOT_FOUND
    client.put(b"a", b"ordinary")
    assert run("delete", "--atomic", "a", "--json").object == {"deleted": True}
    assert run("delete", "--atomic", "a", "--json").object == {"deleted": False}
    assert run("get", "--atomic", "a").status == Exit.NOT_FOUND
    assert run("get", "a").out == b"ordinary"


def test_a_printed_version_is_a_condition(client: Client, run: Command) -> None:
    version = run("put", "--atomic", "b", "", "--if-version", "0", "--ttl", "100", "--json").object["version"]
    found = run("get", "--atomic", "b", "--json")
    expires = pytest.approx((time.time() + 100) * 1000, abs=30_000)
    assert (found.status, found.object) == (0, {"found": True, "value_b64": "", "version": version, "expires": expires})
    assert run("put", "--atomic", "b", "2", "--if-version", version).status == 0
    assert run("put", "--atomic", "b", "3", "--if-version", version).status == Exit.REFUSED
    assert run("delete", "--atomic", "b", "--if-version", version).status == Exit.REFUSED
    assert client.atomic.get(b"b").value == b"2"


def test_atomic_keys_are_deleted_by_prefix(client: Client, run: Command) -> None:
    client.put(b"c:0", b"ordinary")
    for key in (b"c:1", b"c:2", b"d"):
        client.atomic.put(key, b"x")
    done = run("delete", "--atomic", "--prefix", "c:", stdin=b"y\n")
    assert "Delete 2 atomic keys" in done.err
    assert [bool(client.atomic.get(key)) for key in (b"c:1", b"c:2", b"d")] == [False, False, True]
    assert client.get(b"c:0")


@pytest.mark.parametrize(
    "words",
    [
        "get k --atomic --r 1",
        "put k v --atomic --no-sloppy",
        "put k v --if-version 1",
        "delete k --atomic --context AA",
        "delete --prefix k --atomic --if-version 1",
    ],
)
def test_options_of_the_other_kind_of_key_are_refused(client: Client, run: Command, words: str) -> None:
    assert run(*words.split()).status == Exit.USAGE


@pytest.mark.parametrize(
    "words", ["put f v", "delete f", "delete --prefix f --yes", "delete f --item a", "delete f --items --yes"]
)
@pytest.mark.usefixtures("client")
def test_a_write_with_a_lower_fence_is_refused(run, words):
    for item in ([], ["--item", "a"]):
        assert run("put", "f", "v", *item, "--atomic", "--fence", "2").status == 0
    done = run(*words.split(), "--atomic", "--fence", "1")
    assert (done.status, "fenced" in done.err) == (4, True)
    assert run(*words.split(), "--fence", "2").status == 2
    assert run(*words.split(), "--atomic", "--fence", "2").status == 0
