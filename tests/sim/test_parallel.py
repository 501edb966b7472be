"""Seeds in several processes."""

import os
import signal
import sys
import sysconfig
from pathlib import Path

import pytest

from dynafast.errors import WorkerFailedError
from dynafast.sim.parallel import HUGE_PAGES, in_parallel


@pytest.fixture(autouse=True)
def importable_by_workers(monkeypatch):
    monkeypatch.setenv("PYTHONSAFEPATH", "1")
    monkeypatch.syspath_prepend(Path(__file__).parents[2])


def dies_at_7(seed):
    if seed == 7:
        os.kill(os.getpid(), signal.SIGKILL)
    return seed


def allocator(_seed):
    return os.environ.get("PYTHONMALLOC")


@pytest.mark.skipif(sys.platform != "linux" or not sysconfig.get_config_var("WITH_MIMALLOC"), reason="needs mimalloc")
@pytest.mark.parametrize(("named", "used"), [(None, "mimalloc"), ("malloc", "malloc")])
def test_only_the_workers_get_huge_pages_and_a_named_allocator_stays(monkeypatch, named, used):
    for name in HUGE_PAGES:
        monkeypatch.delenv(name, raising=False)
    if named:
        monkeypatch.setenv("PYTHONMALLOC", named)
    assert list(in_parallel(allocator, [1], 2)) == [used]
    assert allocator(1) == named


def test_results_come_in_order():
    assert list(in_parallel(dies_at_7, range(8, 60), 2, ahead=8)) == list(range(8, 60))


def test_a_process_that_dies_ends_the_run_and_its_seed_is_named():
    with pytest.raises(WorkerFailedError, match=r"these seeds ran: (\d+, )?7\b"):
        list(in_parallel(dies_at_7, range(60), 2, ahead=8))


def test_an_error_of_a_seed_is_not_taken_for_a_crash():
    with pytest.raises(ValueError, match="not in range"):
        list(in_parallel(chr, [65, -1], 2))
