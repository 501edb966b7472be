"""docs/operations/deployment.md names files that are there. tests/packaging runs what is in them."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
TEXT = (ROOT / "docs/operations/deployment.md").read_text(encoding="utf-8")


def test_files_that_are_named_exist() -> None:
    named = set(re.findall(r"packaging/[\w.-]+", TEXT)) | {
        f"docs/operations/{link}" for link in re.findall(r"\]\(([^)#]+)", TEXT)
    }
    assert {"packaging/dynafast.service", "packaging/compose.yaml"} <= named
    assert [name for name in named if not (ROOT / name).exists()] == []
