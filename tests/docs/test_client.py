"""The numbers of docs/guide/client.md are those of the code. `test_guide` runs its programs."""

from dynafast._ext.client.limiter import CALLS_MAX_BYTES, CALLS_MAX_COUNT
from tests.docs.typist import ROOT


def test_limits_are_those_of_the_code() -> None:
    text = (ROOT / "docs/guide/client.md").read_text(encoding="utf-8")
    assert f"at most {CALLS_MAX_COUNT} in flight, with {CALLS_MAX_BYTES >> 20} MiB of values" in text
