"""dynafast relies on RocksDB's internals, so only versions that were tried may be installed."""

import re
import tomllib
from importlib.metadata import version
from pathlib import Path

from packaging.requirements import Requirement

from dynafast.storage.rocks import RocksStore

TRIED = {"0.3.29": "9.8.4"}  # rocksdict -> the RocksDB in it, the oldest first
ROOT = Path(__file__).parents[2]
PAGE = "docs/internals/rocksdb.md"


def test_the_installed_version_was_tried(tmp_path: Path) -> None:
    RocksStore(tmp_path).close()
    rocksdb = re.search(r"rocksdb_version=(\S+)", max(tmp_path.glob("OPTIONS-*")).read_text())[1]
    assert (version("rocksdict"), rocksdb) in TRIED.items(), f"follow the steps in {PAGE}"


def test_the_requirement_and_the_page_name_the_versions_that_were_tried() -> None:
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    (wanted,) = (each.specifier for each in map(Requirement, dependencies) if each.name == "rocksdict")
    candidates = [f"{major}.{minor}.{patch}" for major in range(2) for minor in range(6) for patch in range(60)]
    assert list(wanted.filter(candidates)) == list(TRIED)
    for binding, rocksdb in TRIED.items():
        assert f"rocksdict {binding} and RocksDB {rocksdb}" in (ROOT / PAGE).read_text()
