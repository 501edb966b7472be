"""Runs the tests of a module in earlier formats too, which a cluster keeps until its operator upgrades it.

A module opts in by importing `each_format`. Formats 2 and 3 write alike, so format 2 stands for both.
"""

import pytest

from dynafast.core.formats.stages import NEWEST_STAGE, FormatStage
from tests.core.harness import Cluster

EARLIER = [pytest.param(stage, marks=pytest.mark.slow) for stage in (FormatStage.OLD, FormatStage.ENABLED_4)]


@pytest.fixture(autouse=True, params=[NEWEST_STAGE, *EARLIER], ids=lambda stage: f"format-{stage.enabled}")
def each_format(request, monkeypatch):
    monkeypatch.setattr(Cluster, "stage", request.param)
