"""The guide works as it is typed, command by command and program by program, on real nodes."""

import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import httpx
import pytest

from dynafast.testing import Cluster
from tests.cluster.load import eventually, free_address
from tests.docs.typist import ROOT, SKIP, Typist, examples

# `make test` has done this before: the tests run in the environment that it makes.
INSTALLED = {"sudo apt-get install": SKIP, "make build": SKIP, ". .venv/bin/activate": SKIP}


@pytest.fixture(scope="module")
def three() -> Iterator[Cluster]:
    with Cluster(3) as cluster:
        yield cluster


def places(cluster: Cluster) -> dict[str, str]:
    return {f"127.0.0.1:741{number}": node.address for number, node in enumerate(cluster.nodes, 1)}


def test_the_tutorial_keeps_a_shop_through_a_crash_a_split_and_a_mistake(tmp_path: Path) -> None:
    shop = free_address()
    here = {"127.0.0.1:8080": shop, "--port 8080": f"--port {shop.rpartition(':')[2]}"}
    pages: list[tuple[int, str]] = []

    with Typist(tmp_path, here) as reader:

        def open_page() -> None:
            for path in ("/", "/metrics"):
                answer = httpx.get(reader.placed(f"http://127.0.0.1:7480{path}"), timeout=30)
                pages.append((answer.status_code, answer.text))

        said = reader.follow("docs/guide/tutorial.md", {**INSTALLED, "uvicorn": open_page})
    (status, page), (_, metrics) = pages
    assert status == 200
    assert "<title>" in page
    assert set(re.findall(r'^dynafast_up\{node="(\w+)"\} 1', metrics, re.M)) == {"n1", "n2", "n3"}
    assert "n2 is not responding" in said["dynafast status"]
    assert "bread" in said["dynafast items cart/ada --r 1"].splitlines()
    assert not (tmp_path / "shop").exists()


def test_the_readme_works_from_python_and_redis_cli(tmp_path: Path) -> None:
    with Typist(tmp_path, {}) as reader:
        said = reader.follow("README.md", {"make ": SKIP, **INSTALLED})
    assert {command.split()[0] for command in said} == {"dynafast", "redis-cli", "kill"}
    (listing,) = [output for command, output in said.items() if command.startswith("dynafast scan --all")]
    assert [name for name in ("greeting", "cart/ada", "session:7") if name not in listing] == []
    (data,) = re.findall(r"^data +(\S+)", said["dynafast dev &"], re.M)
    assert not Path(data).exists()


@pytest.mark.parametrize("page", [f"docs/guide/{name}.md" for name in ("modelling", "client", "items", "counters")])
def test_programs_print_what_their_comments_say(three: Cluster, tmp_path: Path, page: str) -> None:
    programs = [text for text, is_program in examples(page) if is_program]
    assert programs
    with Typist(tmp_path, {**places(three), "10_000": "1_000"}) as reader:
        for program in programs:
            reader.run(program)


def test_one_leader_runs_the_job_and_a_frozen_one_is_deposed(tmp_path: Path) -> None:
    page = (ROOT / "docs/guide/modelling.md").read_text(encoding="utf-8")
    (program,) = re.findall(r"^```py\n(.*?)^```", page.partition("### A leader")[2], re.M | re.S)
    logs = [tmp_path / "first", tmp_path / "second"]

    def runs(number: int) -> list[int]:
        return [int(run) for run in re.findall(r"^run (\d+)\n", logs[number].read_text(), re.M)]

    def await_runs(number: int, more: int) -> None:
        wanted = len(runs(number)) + more
        eventually(lambda: len(runs(number)) >= wanted, f"{logs[number].name} runs the job", within_s=60)

    with Cluster(3, partitions=8) as cluster, ExitStack() as started:
        here = {'"127.0.0.1:7411"': repr(cluster.addresses), "ttl=10": "ttl=3", "sleep(60)": "sleep(0.05)"}
        for old, new in here.items():
            program = program.replace(old, new)

        def start(log: Path) -> subprocess.Popen[bytes]:
            with log.open("w") as out:
                process = started.enter_context(
                    subprocess.Popen([sys.executable, "-c", program], stdout=out, stderr=out)
                )
            started.callback(process.kill)
            return process

        first = start(logs[0])
        await_runs(0, 1)
        second = start(logs[1])
        cluster.nodes[0].kill()
        await_runs(0, 80)  # longer than the TTL
        assert runs(1) == []
        first.send_signal(signal.SIGSTOP)
        await_runs(1, 3)
        first.send_signal(signal.SIGCONT)
        eventually(lambda: "standing by" in logs[0].read_text(), "the first learns that it is deposed")
        await_runs(1, 10)
        assert max(runs(0)) < min(runs(1))
        second.kill()
        await_runs(0, 1)
        assert runs(0)[-1] > max(runs(1))


def test_an_index_follows_the_change_feed(tmp_path: Path) -> None:
    with Cluster(1, partitions=8, options=["--feed", "24h"]) as cluster, Typist(tmp_path, places(cluster)) as reader:
        (said,) = reader.follow("docs/guide/changes.md", {}).values()
    assert f"```json\n{said}```" in (ROOT / "docs/guide/changes.md").read_text(encoding="utf-8")


def test_the_commands_for_items_work(three: Cluster, tmp_path: Path) -> None:
    with Typist(tmp_path, places(three)) as reader:
        said = [reader.type(text).strip() for text, is_program in examples("docs/guide/items.md") if not is_program]
    assert said[1:3] == ["2", '{"item": "milk", "value": "2"}']
    assert "cart/eve\tmilk" in said[3]


def test_a_cluster_is_saved_and_brought_back(three: Cluster, tmp_path: Path) -> None:
    (tmp_path / "users.csv").write_text("id,name\n7,Ann\n")
    (tmp_path / "users.jsonl").write_text('{"id": "8", "name": "Bob"}\n')
    with Typist(tmp_path, places(three)) as reader:
        reader.follow("docs/operations/export.md", {})
        assert "Ann" in reader.type("dynafast get 7")


def test_backups_are_made_listed_and_pruned(tmp_path: Path) -> None:
    with (
        Cluster(1, partitions=8, options=["--feed", "1h"]) as one,
        Typist(tmp_path, {"127.0.0.1:7411": one.addresses[0]}) as reader,
    ):
        said = [reader.type(text) for text, _ in examples("docs/operations/backup.md")]
    assert said[2].startswith("backup 2: increment, 1 key")


def test_workers_start_as_one_service(tmp_path: Path) -> None:
    here = {"127.0.0.1:7421": "127.0.0.1:0 --name m1", "--workers auto": "--workers 2"}
    with Typist(tmp_path, here) as reader:
        (command,) = [text for text, _ in examples("docs/operations/deployment.md") if "--workers" in text]
        assert "ready m1" in reader.type(command)
        reader.type("kill %1; wait")
