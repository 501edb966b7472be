"""What holds for the whole suite."""

import gc
import signal
import sys
from contextlib import closing

import pytest
from hypothesis import HealthCheck, settings

from tests import suites
from tests.costs import Costs
from tests.forkserver import USUAL_START, Launcher
from tests.progress import Progress
from tests.tools import need_compiled_bugs

# No limits on wall-clock time: a shared machine can pause at any moment.
settings.register_profile("suite", deadline=None, suppress_health_check=[HealthCheck.too_slow], print_blob=True)
settings.load_profile("suite")

# A shell without job control starts what it puts in the background with SIGINT ignored, and every child inherits
# that; `nohup` does so with SIGHUP. The tests interrupt and hang up processes, wherever the suite itself was started.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGHUP, signal.SIG_DFL)

# By default, the collector spends much of a run on walking the modules and tests, which stay until the end anyway.
gc.set_threshold(5_000)


@pytest.fixture(autouse=True)
def _reset_logging():
    """A command that a test runs in this process sets up the log. Later tests must not depend on that."""
    yield
    if "structlog" in sys.modules:
        sys.modules["structlog"].reset_defaults()


@pytest.fixture(autouse=True, scope="session")
def _own_state(tmp_path_factory):
    """A backup notes the volume that it is on. That must not reach the home of whoever runs the tests."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        yield


@pytest.fixture(autouse=True, scope="session")
def _forked_commands(pytestconfig):
    """Nodes and commands are forked from processes that have imported their modules already."""
    with closing(Launcher()) as launcher:
        if sys.platform == "linux" and not pytestconfig.option.no_forks:
            launcher.install()
        yield


@pytest.fixture
def unforked(monkeypatch):
    """Start processes as usual, as a test of their memory must."""
    monkeypatch.setattr("subprocess.Popen._execute_child", USUAL_START)


def pytest_runtest_setup(item):
    if item.get_closest_marker("compiled_bugs"):
        need_compiled_bugs()


def pytest_collection_finish():
    gc.collect()
    gc.freeze()


def pytest_addoption(parser):
    parser.addoption("--suite", choices=suites.NAMES, help="only the tests of one suite: see tests/suites.py")
    parser.addoption("--no-forks", action="store_true", help="start each process as usual: see tests/forkserver.py")


def pytest_configure(config):
    if config.option.suite and config.option.verbose < 0 and getattr(config.option, "numprocesses", None):
        config.pluginmanager.register(Progress(config))
    if config.option.durations is not None:
        config.pluginmanager.register(Costs())


def pytest_ignore_collect(collection_path, config):
    """A suite does not even import the files of others, which takes time and may need more packages."""
    if not suites.may_have_tests(config.option.suite, collection_path):
        return True
    return None


@pytest.hookimpl(trylast=True)  # after Hypothesis has set its marks
def pytest_collection_modifyitems(config, items):
    if config.option.suite is not None:
        items[:] = [item for item in items if suites.suite_of(item) == config.option.suite]
        items.sort(key=suites.rank)
