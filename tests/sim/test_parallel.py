"""Seeds in several processes."""

import os
import signal
from pathlib import Path

import pytest

from dynafast.errors import WorkerFailedError
from dynafast.sim.parallel import in_parallel


@pytest.fixture(autouse=True)
def importable_by_workers(monkeypatch):
    monkeypatch.setenv("PYTHONSAFEPATH", "1")
    monkeypatch.syspath_prepend(Path(__file__).parents[2])


def dies_at_7(seed):
    if seed == 7:
        os.kill(os.getpid(), signal.SIGKILL)
    return seed


def test_results_come_in_order():
    assert list(in_parallel(dies_at_7, range(8, 60), 2, ahead=8)) == list(range(8, 60))


def test_a_process_that_dies_ends_the_run_and_its_seed_is_named():
    with pytest.raises(WorkerFailedError, match=r"these seeds ran: (\d+, )?7\b"):
        list(in_parallel(dies_at_7, range(60), 2, ahead=8))


def test_an_error_of_a_seed_is_not_taken_for_a_crash():
    with pytest.raises(ValueError, match="not in range"):
        list(in_parallel(chr, [65, -1], 2))
