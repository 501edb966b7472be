"""``python -m bench maintenance`` judges each size, and the growth from the first. Its parts take minutes."""

import pytest

from bench.storage.maintenance import tables, verdicts, write_without_hints
from dynafast._ext.keys import item_key
from dynafast.testing import Cluster

SMALL = {
    "records": 1000,
    "expire": {"deleted": 2000, "read_mb": 5.0},
    "replace": {"rate": 900.0, "by_put_many": 3.5, "failed": 0, "p99.9_ms": 20.0},
}


def missed(*sizes: dict) -> list[str]:
    return [target for target, met in verdicts(sizes) if not met]


def test_cost_that_grows_with_the_data_misses_its_target() -> None:
    assert missed(SMALL, SMALL | {"records": 9000}) == []
    large = SMALL | {"records": 9000, "expire": {"deleted": 2000, "read_mb": 11.0}}
    assert missed(SMALL, large) == [
        "9,000 records: expire, read_mb is 11.0; the target is at most 10.0, twice that of the smallest size"
    ]


def test_expiry_that_is_cheap_because_it_deletes_nothing_misses_its_target() -> None:
    assert len(missed(SMALL | {"expire": {"deleted": 0, "read_mb": 0.0}})) == 1


def test_table_has_a_column_for_each_size_and_names_what_failed() -> None:
    lines = tables([SMALL, {"records": 9000, "error": "expire: timeout"}]).splitlines()
    [rate] = [line for line in lines if "… records/s" in line]
    assert [cell.strip() for cell in rate.split("|")[2:4]] == ["900", "-"]
    assert lines[-1] == "Failed with 9,000 records: expire: timeout"


@pytest.mark.slow
@pytest.mark.parametrize("preferred", [0, 1])
def test_no_hint_is_left_to_do_the_work_of_anti_entropy_whichever_node_coordinates(preferred: int) -> None:
    with Cluster(3) as cluster, cluster.client() as client:
        name = cluster.nodes[preferred].name
        keys = (b"%d" % number for number in range(1000))
        key = next(key for key in keys if client.ring(item_key(key, b"0"))["preference"][0] == name)
        coordinator, survivor = write_without_hints(cluster, [item_key(key, b"%d" % number) for number in range(20)])
        assert coordinator.name == name
        assert [node for node in cluster.nodes if node.running] == [survivor]
        assert client.status(at=survivor.address)["hints"] == []
