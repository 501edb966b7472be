"""The result backend in real `celery` processes, with the URL of several nodes that the guide shows."""

import importlib.util
import pickle
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest
from celery import Celery, chord

from dynafast.testing import Cluster
from tests.cluster.load import eventually

pytestmark = pytest.mark.filterwarnings("ignore")  # warnings of the libraries are theirs

SHOP = """
from celery import Celery

app = Celery("shop", broker="filesystem://", backend={url!r})
app.conf.broker_transport_options = dict(
    data_folder_in={queue!r}, data_folder_out={outbox!r}, control_folder={control!r}, polling_interval=0.05
)

@app.task
def add(one, other):
    return one + other

@app.task
def total(numbers):
    return sum(numbers)
"""
CELERY = (sys.executable, "-m", "celery", "-A", "shop")


@pytest.fixture(scope="module")
def addresses() -> Iterator[list[str]]:
    """Two addresses of a cluster: one of IPv6, and one of a node that is down."""
    with Cluster(1, partitions=8, options=["--listen", "[::1]:0"]) as cluster:
        yield ["127.0.0.1:1", *cluster.addresses]


def write_shop(folder: Path, url: str) -> ModuleType:
    folders = {name: folder / name for name in ("queue", "outbox", "control")}
    for path in folders.values():
        path.mkdir()
    path = folder / "shop.py"
    path.write_text(SHOP.format(url=url, **{name: str(path) for name, path in folders.items()}))
    spec = importlib.util.spec_from_file_location("shop", path)
    shop = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(shop)
    return shop


def deliver(folder: Path) -> None:
    """Move complete messages to the queue. With one directory, the broker could read a file before it is written."""
    for message in (folder / "outbox").iterdir():
        if message.stat().st_size:
            message.rename(folder / "queue" / message.name)


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_a_worker_runs_tasks_and_chords_whose_results_can_be_pickled(
    addresses: list[str], tmp_path: Path, pool: str
) -> None:
    shop = write_shop(tmp_path, "dynafast://" + ",".join(addresses))
    result = shop.add.delay(2, 3)
    summed = chord((shop.add.s(number, 1) for number in range(4)), shop.total.s())()
    options = ["--pool", pool, "--concurrency", "2", "--without-mingle", "--without-gossip"]
    with subprocess.Popen([*CELERY, "worker", *options], cwd=tmp_path) as worker:
        try:
            eventually(lambda: deliver(tmp_path) or (result.ready() and summed.ready()), "the tasks have run")
            assert (result.get(), summed.get()) == (5, 10)
        finally:
            worker.terminate()
    Celery("another app")  # becomes the current one, and has no backend
    assert pickle.loads(pickle.dumps(result)).get(timeout=5) == 5
    assert pickle.loads(pickle.dumps(summed.parent)).get(timeout=5) == [1, 2, 3, 4]
