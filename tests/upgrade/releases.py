"""The releases of dynafast, and how a test gets one of them to run.

A release is built from the history of the repository into ``build/releases``, and stays there until ``make clean``. It
uses the packages of the present environment, and the compiled modules that it has in common with this checkout. Its
other modules are not optimised, so it is not fit for benchmarks.
Run this module to build all releases ahead of the tests.
"""

import fcntl
import io
import os
import shutil
import subprocess
import sys
import tarfile
from contextlib import suppress
from pathlib import Path

import pytest

from dynafast.testing import COMMAND

# The releases that this one serves with, each with its commit, since a tag may not travel with the repository.
RELEASES = {"0.6.0": "68e9b57635d4958e48c58727bc7a2bab42e0ca03"}

ROOT = Path(__file__).resolve().parents[2]
SAVED = Path(__file__).with_name("saved")
# A node that keeps its log for longer than --feed allows, so that the saved one is not trimmed however old it gets.
KEEPING = "import dynafast.config as config, dynafast.cli.main as cli; config._YEAR_S *= 100; cli.main()"
BUILD_TIMEOUT_S = 1200


def environment(folder: Path) -> dict[str, str]:
    """Return the variables with which Python takes dynafast from *folder*, wherever it is started."""
    return {"PYTHONPATH": str(folder), "PYTHONSAFEPATH": "1"}


def command(folder: Path) -> tuple[str, ...]:
    """Return the command that runs a node of the release in *folder*."""
    return ("env", *(f"{name}={value}" for name, value in environment(folder).items()), *COMMAND)


def _git(*words: str) -> subprocess.CompletedProcess[bytes]:
    # The clone may belong to another user than the one who tests it.
    return subprocess.run(["git", "-c", "safe.directory=*", "-C", ROOT, *words], capture_output=True, check=False)


def build(name: str) -> Path:
    """Return the folder with a release, built in place. Fail the test if the history does not have the release."""
    if not (ROOT / ".git").exists():
        pytest.skip("releases are built from the history of the repository: run this test in a clone")
    commit = RELEASES[name]
    folder = ROOT / "build" / "releases" / commit
    built = folder / f"built-{sys.implementation.cache_tag}"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another worker of pytest-xdist may be building it
        if not built.exists():
            _extract(name, commit, folder)
            _compile(folder)
            built.touch()
    return folder


def _extract(name: str, commit: str, folder: Path) -> None:
    archive = _git("archive", commit)
    if archive.returncode != 0:
        if _git("rev-parse", "--is-shallow-repository").stdout == b"true\n":
            pytest.skip(f"this clone is shallow, and lacks release {name}: git fetch --unshallow brings it")
        pytest.fail(f"release {name} is not in this clone: {archive.stderr.decode()}")
    shutil.rmtree(folder, ignore_errors=True)  # a build that was interrupted
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(folder, filter="data")


def _compile(folder: Path) -> None:
    cache = ROOT / (os.environ.get("DYNAFAST_BUILD_CACHE") or "build/modules")
    done = subprocess.run(
        [sys.executable, "-P", Path(__file__).with_name("compile.py"), "--quiet", "build_ext", "--inplace"],
        cwd=folder,
        env={**os.environ, "DYNAFAST_BUILD_CACHE": str(cache), "DYNAFAST_BENCH": "0"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=BUILD_TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-5000:]


if __name__ == "__main__":
    for release in RELEASES:
        with suppress(pytest.skip.Exception):  # the tests will report it
            build(release)
