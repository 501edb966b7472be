"""The counts of INFO keyspace."""

import re

import pytest

from dynafast._ext.keys import item_key
from dynafast.core.redis import census
from dynafast.protocol import Op
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe


def keyspace(pipe: RedisPipe) -> dict[int, tuple[int, ...]]:
    lines = pipe.ask(b"INFO", b"keyspace").decode().split()[2:]
    found = [re.fullmatch(r"db(\d+):keys=(\d+),expires=(\d+),avg_ttl=(\d+)", line).groups() for line in lines]
    return {int(number): (int(keys), int(expires), round(int(ttl) / 10_000)) for number, keys, expires, ttl in found}


def test_each_port_counts_the_live_keys_of_its_own_databases() -> None:
    cluster = Cluster(3)
    atomic, resp = RedisPipe(cluster.members[0], all_atomic=True), RedisPipe(cluster.members[0])
    assert keyspace(atomic) == keyspace(resp) == {}
    for line in (b"SET a 1", b"SELECT 3", b"MSET a 1 b 2 c 3", b"SET a 2 EX 100", b"DEL b", b"SELECT 4", b"DEL x"):
        atomic.ask(*line.split())
    for line in (b"MSET a 1 b 2 c 3 d 4", b"SET a 2 EX 200", b"SET b 2 EX 400", b"DEL c"):
        resp.ask(*line.split())
    cluster.client(0).ask(Op.PUT, item_key(b"a", b"item"), b"v", None, bytes(16), {})
    assert keyspace(atomic) == {0: (1, 0, 0), 3: (2, 1, 10)}
    assert keyspace(resp) == {0: (3, 2, 30), 1: (1, 0, 0)}


def test_many_keys_are_estimated_from_a_bounded_sample(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(census, "SAMPLE_COUNT", 300)
    member = Cluster(2, replicas=1, r=1, w=1).members[0]
    pipe, replica = RedisPipe(member), member.node.cluster.replica
    pipe.ask(b"MSET", *(b"%d" % (number // 2) for number in range(6000)))
    before = replica.records_read
    assert keyspace(pipe)[0][0] == pipe.ask(b"DBSIZE") == pytest.approx(3000, rel=0.2)
    assert replica.records_read - before < 400
