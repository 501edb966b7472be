"""The result backend in real `celery` processes, with the URL of several nodes that the guide shows."""

import pickle
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from celery import Celery, chord, group

from dynafast.testing import Cluster
from tests.cluster.load import eventually
from tests.libraries.celery_app import CELERY, deliver, write_shop

pytestmark = pytest.mark.filterwarnings("ignore")  # warnings of the libraries are theirs


@pytest.fixture(scope="module")
def addresses() -> Iterator[list[str]]:
    """Two addresses of a cluster: one of IPv6, and one of a node that is down."""
    with Cluster(1, partitions=8, options=["--listen", "[::1]:0"]) as cluster:
        yield ["127.0.0.1:1", *cluster.addresses]


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_a_worker_runs_tasks_and_chords_whose_results_can_be_pickled(
    addresses: list[str], tmp_path: Path, pool: str
) -> None:
    shop = write_shop(tmp_path, "dynafast://" + ",".join(addresses))
    result = shop.add.delay(2, 3)
    summed = chord((shop.add.s(number, 1) for number in range(4)), shop.total.s())()
    forked = shop.add.s(1, 1) | group(shop.add.s(1), shop.add.s(2))
    nested = chord([forked, shop.add.s(5, 5)], shop.same.s())()
    results = [result, summed, nested]
    options = ["--pool", pool, "--concurrency", "2", "--without-mingle", "--without-gossip"]
    with subprocess.Popen([*CELERY, "worker", *options], cwd=tmp_path) as worker:
        try:
            eventually(lambda: deliver(tmp_path) or all(one.ready() for one in results), "the tasks have run")
            assert [one.get() for one in results] == [5, 10, [[3, 4], 10]]
        finally:
            worker.terminate()
    Celery("another app")  # becomes the current one, and has no backend
    assert pickle.loads(pickle.dumps(result)).get(timeout=5) == 5
    assert pickle.loads(pickle.dumps(summed.parent)).get(timeout=5) == [1, 2, 3, 4]
