"""docs/operations/deployment.md names files that are there, and its config file loads.

tests/packaging runs what is in those files.
"""

import re
from pathlib import Path

from dynafast.config import load

ROOT = Path(__file__).parents[2]
TEXT = (ROOT / "docs/operations/deployment.md").read_text(encoding="utf-8")


def test_files_that_are_named_exist() -> None:
    named = set(re.findall(r"packaging/[\w.-]+", TEXT)) | {
        f"docs/operations/{link}" for link in re.findall(r"\]\(([^)#]+)", TEXT)
    }
    assert {"packaging/dynafast.service", "packaging/compose.yaml"} <= named
    assert [name for name in named if not (ROOT / name).exists()] == []


def test_the_config_file_loads(tmp_path: Path) -> None:
    (text,) = re.findall(r"(?s)```toml\n(.*?)```", TEXT)
    file = tmp_path / "dynafast.toml"
    file.write_text(text.replace("/var/lib/", f"{tmp_path}/"), encoding="utf-8")
    node = load({}, environ={}, file=file).node
    assert (node.name, len(node.join)) == ("n1", 3)
