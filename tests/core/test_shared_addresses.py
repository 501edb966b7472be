"""A new node does not become a second host at the address of another, unless it has named its host."""

from dataclasses import replace

import pytest

from dynafast.core.membership.join_server import RESERVE_NS
from dynafast.protocol import Op
from tests.core.harness import Cluster, Pipe
from tests.core.stories import run_ms

MACHINE = "192.0.2.1"


def seed_beside(*addresses):
    """Return the first node of a cluster whose other members, n1 and so on, have these addresses."""
    cluster = Cluster(1 + len(addresses))
    seed, *others = cluster.members
    moved = [
        replace(other.node.cluster.own, address=address, version=other.node.cluster.own.version + 1)
        for other, address in zip(others, addresses, strict=True)
    ]
    seed.node.cluster.learn(moved)
    return seed


def join(seed, address, name="new", **fields):
    node = name.encode().ljust(8, b".")
    pipe = Pipe(seed)
    pipe.hello(role="peer", node=node, cluster=None, to=None, generation=1, name=name)
    return pipe.ask(Op.JOIN, {"node": node, "name": name, "host": name, "address": address, **fields}, wait_ms=5_000)


@pytest.mark.parametrize("machine", [MACHINE, "[2001:db8::1]", "db.example"])
def test_a_second_host_at_an_address_is_refused_until_it_names_its_host(machine):
    seed = seed_beside(f"{machine}:1")
    code, message = join(seed, f"{machine.upper()}:2")[2:4]
    assert code == "config-mismatch"
    assert "pass --host n1." in message
    assert message.endswith("pass --host new")
    assert join(seed, f"{machine}:2", has_host=True)[0] == Op.OK


@pytest.mark.parametrize(
    ("members", "address", "fields"),
    [
        pytest.param(["127.0.0.1:1"], "127.0.0.1:2", {}, id="loopback"),
        pytest.param([f"{MACHINE}:1"], "192.0.2.11:1", {}, id="another address"),
        pytest.param([f"{MACHINE}:1"], f"{MACHINE}:1", {}, id="the address has passed on"),
        pytest.param([f"{MACHINE}:1", f"{MACHINE}:2"], f"{MACHINE}:3", {"host": "n1"}, id="a further worker"),
    ],
)
def test_a_node_that_adds_no_host_to_a_machine_is_admitted(members, address, fields):
    assert join(seed_beside(*members), address, **fields)[0] == Op.OK


def test_a_replacement_may_share_only_the_address_that_its_predecessor_has_shared():
    seed = seed_beside(f"{MACHINE}:1", f"{MACHINE}:2", "192.0.2.3:1")
    assert join(seed, f"{MACHINE}:3", replace="n3")[2] == "config-mismatch"
    assert len(seed.node.cluster.members()) == 4
    assert join(seed, f"{MACHINE}:3", replace="n2")[2] == "alive"


def test_of_two_nodes_that_start_together_on_a_new_machine_the_second_is_refused():
    cluster = Cluster(1)
    [seed] = cluster.members
    for _ in range(2):
        assert join(seed, f"{MACHINE}:1", "first")[0] == Op.OK
    assert "pass --host first." in join(seed, f"{MACHINE}:2", "second")[3]

    # The first one never arrives.
    run_ms(cluster, RESERVE_NS // 1_000_000 + 100)
    assert join(seed, f"{MACHINE}:2", "second")[0] == Op.OK
