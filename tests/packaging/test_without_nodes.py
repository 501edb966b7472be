"""On a Python without RocksDB, all works that runs no node, and the rest refuses. ``.ci/client-python`` runs this."""

import os
import pkgutil
import signal
import subprocess
import sys
from importlib import import_module
from importlib.util import find_spec

import pytest

import dynafast
from dynafast._python import FOR_NODES
from dynafast.system.node_python import VARIABLE
from dynafast.testing import Cluster
from tests.cli.dev import dev
from tests.tools import need

pytestmark = pytest.mark.skipif(find_spec("rocksdict") is not None, reason="this Python has RocksDB")

OF_NODES = ("core", "net", "scripts", "shell", "sim", "storage", "cli.explore", "cli.sim")


def command(*words, **variables):
    environment = os.environ | variables
    return subprocess.run(["dynafast", *words], env=environment, capture_output=True, text=True, timeout=60)


def test_every_module_imports_that_is_not_of_nodes():
    names = [module.name for module in pkgutil.walk_packages(dynafast.__path__, "dynafast.", onerror=lambda _: None)]
    skipped = tuple(f"dynafast.{name}." for name in OF_NODES)
    imported = [import_module(name) for name in names if not f"{name}.".startswith(skipped) and "__main__" not in name]
    assert {"dynafast.celery", "dynafast._ext.load.driver"} <= {module.__name__ for module in imported}


def test_the_tour_of_commands_copies_the_dashboard_and_the_gateway(tmp_path):
    need("redis-server")
    subprocess.run([sys.executable, "-m", "tests.packaging.tour", tmp_path, tmp_path / "backups"], check=True)


def test_dev_runs_its_nodes_on_the_other_python():
    with dev("--nodes", "1") as cluster:
        assert command("put", "cart", "milk", "--at", cluster.at).returncode == 0
        assert all(cluster.rows[name].startswith("http://") for name in ("dashboard", "DynamoDB"))
        assert cluster.end(signal.SIGINT) == 0


def test_a_gateway_has_workers_and_bench_measures():
    with Cluster(1, partitions=8) as cluster:
        assert cluster.dynamodb("--workers", "2").running
        done = command("bench", "--at", cluster.addresses[0], "--records=20", "--seconds=0.2", "--warmup=0")
        assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    ("words", "remedy"),
    [
        *((name, "run it there") for name in ("serve", "init", "reset-clock", "sim")),
        ("dynamodb --listen 127.0.0.1:0 --data data", "run it there"),
        *((words, f"set {VARIABLE}") for words in ("dev --free-ports", "demo", "bench")),
    ],
)
def test_what_runs_a_node_refuses_in_one_sentence(words, remedy, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    done = command(*words.split(), **{VARIABLE: ""})
    sentence = done.stderr.splitlines()[-1]
    assert sentence.startswith("dynafast: ")
    assert f"needs CPython {FOR_NODES}" in sentence
    assert remedy in sentence
    assert done.returncode == (1 if words == "demo" else 2)
    assert list(tmp_path.iterdir()) == []


def test_a_shell_completes_after_a_command_that_refuses():
    done = command(_DYNAFAST_COMPLETE="bash_complete", COMP_WORDS="dynafast serve --", COMP_CWORD="2")
    assert (done.returncode, done.stderr) == (0, "")
