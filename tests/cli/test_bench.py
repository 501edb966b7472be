"""``dynafast bench`` on real nodes with TLS, beside a key that it must leave alone."""

import json
import re
import signal
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest

from dynafast.load.workload import WORKLOADS
from dynafast.protocol.access import Level
from dynafast.testing import Cluster
from dynafast.testing.processes import without_overridden
from tests.client.server import wait_until

LIGHT = ("--records=30", "--rate=200", "--seconds=0.5", "--warmup=0", "--connections=1", "--timeout=20")
REAL = b"shop/key-000000000001"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, partitions=8, keys=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster):
    with cluster.client(timeout=30) as client:
        client.put(REAL, "real")
        yield client


@pytest.fixture
def run(run):
    """A test's own options win over `LIGHT`."""
    return lambda *words: run(*without_overridden(words))


@pytest.fixture
def bench(cluster, client):
    """The command line, with a token for one prefix. Afterwards only the real key may be left."""
    token, ca = (
        cluster.authority.token("bench", Level.WRITE, prefix="shop/"),
        cluster.authority.folder / "authority.crt",
    )
    yield "bench", f"--at=tls://{cluster.addresses[0]}", f"--ca={ca}", f"--token={token}", "--prefix=shop/", *LIGHT
    assert (records(client), client.get(REAL).value) == ([], b"real")


def records(client):
    return [
        change for page in client.state_pages() for change in page.changes if change.versions and change.key != REAL
    ]


@contextmanager
def measuring(client, *words):
    """Run the command, and yield its process once the load has changed something."""
    command = [sys.executable, "-m", "dynafast", *without_overridden(words)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert any("Keys begin with shop/" in line for line in process.stderr)
            wait_until(lambda: len(records(client)) >= 30, "the fill")
            filled = {change.stored_key: change.versions for change in records(client)}
            wait_until(lambda: any(filled.get(one.stored_key) != one.versions for one in records(client)), "the load")
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("name", ["d", "e", "sessions", "carts", "counters", "views"])
def test_each_kind_of_request_succeeds(run, bench, name):
    options = ["--processes=2"] if name in ("d", "counters") else ["--r=3", "--dw=2", "--no-sloppy"]
    done = run(*bench, "--workload", name, "--sla=p99=60s", "--json", *options)
    found = done.object
    assert (done.status, found["done"], found["errors"]) == (0, 100, {})
    assert sum(getattr(WORKLOADS[name], f"{kind}s") for kind in found["latency"]) == 100
    assert found["workload"]["prefix"] in done.err


def test_a_search_ends_at_its_limit_and_writes_a_page(run, bench, tmp_path):
    done = run(*bench, "--find-rate", "--sla=p90=60s", f"--html={tmp_path / 'page.html'}")
    assert done.status == 0
    for text in (done.out.decode(), (tmp_path / "page.html").read_text()):
        assert "Highest rate that met the SLA: 200 requests/s" in text


@pytest.mark.alone
def test_a_missed_sla_names_the_node_that_others_waited_for(bench, cluster, client):
    with measuring(client, *bench, "--w=3", "--seconds=3", "--sla=p99=100ms", "--json") as process:
        cluster.nodes[2].pause()
        time.sleep(0.5)
        cluster.nodes[2].resume()
        out, _ = process.communicate(timeout=60)
    assert process.returncode == 7
    assert any("n3" in wait["cause"] for wait in json.loads(out)["waits"])


@pytest.mark.alone
def test_a_frozen_node_is_named(bench, cluster, client):
    with measuring(client, *bench, "--seconds=600", "--sla=p99=100ms") as process:
        cluster.nodes[1].pause()
        time.sleep(2)
        cluster.nodes[1].resume()
        process.send_signal(signal.SIGINT)
        out, _ = process.communicate(timeout=60)
    assert re.search(r"Stopped responding: n2 for [\d.]+ s", out)


def test_ctrl_c_prints_what_was_measured_and_deletes_the_records_and_the_inserts(bench, client):
    with measuring(client, *bench, "--workload=d", "--seconds=600", "--sla=p50=60s") as process:
        process.send_signal(signal.SIGINT)
        out, _ = process.communicate(timeout=60)
    assert process.returncode == 130
    assert re.search(r"(?ms)^insert +[1-9].*^No verdict: the load was interrupted after [\d.]+ of 600 s", out)
    assert "met" not in out


def test_a_second_ctrl_c_waits_for_nothing_and_still_prints_what_was_measured(run, bench, client, monkeypatch):
    def press_twice(_terminal, step, _part, text):
        if step == "measuring" and not text.startswith("0 done"):
            signal.raise_signal(signal.SIGINT)
            signal.raise_signal(signal.SIGINT)

    monkeypatch.setattr("dynafast.cli.bench._Terminal.progress", press_twice)
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores the signal
    try:
        done = run(*bench, "--workload=c", "--seconds=600")
    finally:
        signal.signal(signal.SIGINT, handler)
    left = records(client)
    for change in left:
        client.delete(change.key)
    assert (done.status, len(left)) == (130, 30)
    assert re.search(rb"(?ms)^[1-9][\d,]* requests/s.*^read +[1-9].*^No verdict: .* after [\d.]+ of 600 s", done.out)
    assert "were not deleted: the load was interrupted twice. They expire" in done.err


@pytest.mark.parametrize("warmup", [0, 600])
def test_an_interrupted_search_has_no_result_and_its_warm_up_no_output(bench, client, warmup):
    options = "--seconds=600", f"--warmup={warmup}", "--find-rate", "--sla=p50=60s", "--json"
    with measuring(client, *bench, "--workload=d", *options) as process:
        process.send_signal(signal.SIGTERM)
        out, _ = process.communicate(timeout=60)
    assert (process.returncode, bool(out)) == (130, not warmup)
    if out:
        found = json.loads(out)
        assert (found["interrupted"], found["met"], found["found_rate"], found["done"] > 0) == (True, False, None, True)


@pytest.mark.parametrize("name", ["sessions", "counters"])
def test_after_sigkill_the_load_ends_and_all_records_expire(bench, client, name):
    with measuring(client, *bench, "--workload", name, "--seconds=600") as process:
        process.kill()
        process.communicate(timeout=60)  # a worker would keep the pipes open
    left = records(client)
    for change in left:
        (client.atomic if name == "counters" else client).delete(change.key)
    assert len(left) == 30
    assert all(600 < (version.end >> 16) / 1000 - time.time() < 1000 for change in left for version in change.versions)


@pytest.mark.parametrize(
    ("option", "status", "message"),
    [
        ("--records=10000000000", 4, "can spare"),
        ("--w=4", 2, "3 replicas"),
        ("--prefix=other/", 4, "pass that as --prefix"),
    ],
)
def test_what_the_cluster_cannot_take_is_refused(run, bench, option, status, message):
    done = run(*bench, option)
    assert (done.status, message in done.err, "eleted" in done.err) == (status, True, False), done.err


def test_no_request_fails_when_the_named_node_dies(bench, cluster, client):
    with measuring(client, *bench, "--seconds=3", "--json") as process:
        cluster.nodes[0].kill()
        out, err = process.communicate(timeout=60)
    cluster.nodes[0].start()
    found = json.loads(out)
    assert (process.returncode, found["done"], found["lost_connections"]) == (0, 600, 1), err


@pytest.mark.parametrize(
    "options",
    [
        *("--find-rate", "--sla=300ms", "--rate=0", "--seconds=nan", "--warmup=-1", "--records=0", "--size=9-1"),
        *(
            "--size=2000000",
            "--r=1 --workload=counters",
            "--size=9 --workload=counters",
            "--size=9 --workload=views",
            "--nodes=5",
            "--tls",
        ),
        *(
            "--html=/nowhere/page.html",
            "--concurrency=1 --processes=2",
            "--rate=10 --find-rate --sla=p99.9=1s",
            "--at=",
        ),
    ],
)
def test_bad_options_are_named_before_any_request(run, node, options):
    done = run("bench", f"--at={node.address}", *options.split())
    assert (done.status, node.seen) == (2, [])
    assert options.partition("=")[0].removeprefix("--") in done.err.lower()


def test_the_environment_selects_no_cluster_and_too_few_requests_do_not_pass(run, node):
    done = run("bench", "--nodes=1", "--sla=p99.9=60s", *LIGHT)
    assert (done.status, node.seen) == (7, [])
    assert b"not shown: the load had 100 requests" in done.out
