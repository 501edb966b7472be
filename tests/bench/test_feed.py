"""``python -m bench feed`` measures a real consumer, and judges each figure by its target."""

from bench.copying import feed
from dynafast.testing import Cluster


def test_a_consumer_catches_up_and_follows() -> None:
    with Cluster(1, partitions=8, options=feed.FEED) as cluster, cluster.client(timeout=30) as client:
        rows = [*feed.load_and_catch_up(cluster, client, 1000), *feed.delay(cluster, client, 1, kill=False)]
    assert [row.cells()[1:] for row in rows if "deliveries" in row.name] == [[1, "at most 1.1", "met"]] * 2


def test_a_target_is_a_ceiling_or_a_floor() -> None:
    rows = [feed.Row("", value, 1, floor) for floor in (False, True) for value in (0.5, 2)]
    assert [row.cells()[-1] for row in rows] == ["met", "missed", "missed", "met"]
