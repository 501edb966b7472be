"""``python -m bench copies`` does not blame a backup for a stall that happens to fall into its run."""

from unittest.mock import Mock

import pytest

from bench.copying.copies import BACKUPS, latency_rows


@pytest.mark.parametrize("stalled", [{0}, {1}, {0, 1, 2}, {1, 4, 7}])
def test_a_stall_at_a_fixed_point_shows_only_as_the_worst_run(stalled: set[int]) -> None:
    usual_ms = dict(zip(BACKUPS, (10, 20, 30), strict=True))
    order: list[str] = []

    def measure(name: str) -> Mock:
        result = Mock(failed=1)
        result.all.ms.return_value = 150 if len(order) in stalled else usual_ms[name]
        order.append(name)
        return result

    rows = latency_rows(measure)
    hit = {order[run] for run in stalled}
    assert rows == [[name, ms, 150 if name in hit else ms, ms, 3] for name, ms in usual_ms.items()]
