"""A new node does not become a second host at the address or on the kernel of another, unless it has named its host."""

from dataclasses import replace

import pytest

from dynafast.core.membership.join_server import RESERVE_NS
from dynafast.protocol import Op
from tests.core.harness import Cluster, Pipe
from tests.core.stories import run_ms

MACHINE = "192.0.2.1"
KERNEL = b"kernel-1"


def seed_beside(*addresses, **fields):
    """Return the first node of a cluster whose other members, n1 and so on, have these addresses."""
    cluster = Cluster(1 + len(addresses))
    seed, *others = cluster.members
    moved = [
        replace(other.node.cluster.own, address=address, version=other.node.cluster.own.version + 1, **fields)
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


def change(seed, name, **fields):
    [entry] = [entry for entry in seed.node.cluster.members() if entry.name == name]
    seed.node.cluster.learn([replace(entry, version=entry.version + 1, **fields)])


def test_a_second_container_on_a_machine_is_refused_until_it_names_its_host():
    seed = seed_beside(f"{MACHINE}:1", kernel=KERNEL)
    code, message = join(seed, "192.0.2.2:1", kernel=KERNEL)[2:4]
    assert code == "config-mismatch"
    assert message.startswith("host n1 runs on the same kernel")
    assert join(seed, "192.0.2.2:1", kernel=KERNEL, has_host=True)[0] == Op.OK


def test_of_two_containers_that_start_together_the_second_is_refused():
    [seed] = Cluster(1).members
    assert join(seed, f"{MACHINE}:1", "first", kernel=KERNEL)[0] == Op.OK
    assert "pass --host first." in join(seed, "192.0.2.2:1", "second", kernel=KERNEL)[3]


@pytest.mark.parametrize(
    ("kernel", "fields"),
    [
        pytest.param(KERNEL, {"kernel": b"kernel-2"}, id="another kernel"),
        pytest.param(KERNEL, {}, id="a node of 0.6.0"),
        pytest.param(b"", {"kernel": b""}, id="neither is known"),
        pytest.param(KERNEL, {"kernel": KERNEL, "host": "n1"}, id="a further worker"),
    ],
)
def test_a_container_that_adds_no_host_to_a_kernel_is_admitted(kernel, fields):
    assert join(seed_beside(f"{MACHINE}:1", kernel=kernel), "192.0.2.2:1", **fields)[0] == Op.OK


def test_a_replacement_that_keeps_its_address_may_not_move_to_the_kernel_of_another_host():
    seed = seed_beside("n1.example:1", "n2.example:1")
    change(seed, "n1", kernel=KERNEL)
    assert join(seed, "n2.example:1", replace="n2", kernel=KERNEL)[2] == "config-mismatch"


def test_a_worker_that_has_not_run_since_the_last_boot_can_be_replaced_beside_the_others():
    seed = seed_beside(f"{MACHINE}:1", f"{MACHINE}:2", host="m1", kernel=b"earlier.")
    change(seed, "n1", kernel=KERNEL)
    assert join(seed, f"{MACHINE}:3", replace="n2", kernel=KERNEL)[2] == "alive"


@pytest.mark.parametrize(
    ("second", "expected"),
    [
        ({"address": "192.0.2.2:1"}, ["hosts n1, n2 share a kernel"]),
        ({"address": f"{MACHINE}:2"}, [f"hosts n1, n2 share the address {MACHINE}"]),
        ({"address": "192.0.2.2:1", "kernel": b"kernel-2"}, []),
        ({"address": "192.0.2.2:1", "host": "n1"}, []),
    ],
)
def test_status_warns_once_of_members_that_have_come_to_one_machine(second, expected):
    seed = seed_beside(f"{MACHINE}:1", "192.0.2.9:1", kernel=KERNEL)
    change(seed, "n2", **second)
    client = Pipe(seed)
    client.hello()
    warnings = client.ask(Op.STATUS, None)[2]["cluster"]["warnings"]
    assert [warning.partition(". If")[0] for warning in warnings if " share " in warning] == expected
