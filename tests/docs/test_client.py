"""The manual's limits on a client's calls are those of the code."""

from dynafast._ext.client.limiter import CALLS_MAX_BYTES, CALLS_MAX_COUNT
from tests.docs.typist import ROOT


def test_limits_are_those_of_the_code() -> None:
    text = (ROOT / "docs/reference/limits.md").read_text(encoding="utf-8")
    assert f"{CALLS_MAX_COUNT} reads, and {CALLS_MAX_COUNT} writes with {CALLS_MAX_BYTES >> 20} MiB of values" in text
