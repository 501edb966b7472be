"""One line of progress for `make test`, in place of a dot for each of thousands of tests."""

import time

import pytest

LOG_EVERY_S = 30  # where the output is no terminal


class Progress:
    """A plugin for the process that prints. It names a failure at once, and pytest reports it at the end."""

    def __init__(self, config):
        self._config = config
        self._total = self._done = self._failed = 0
        self._logged = time.monotonic()

    def pytest_xdist_node_collection_finished(self, ids):
        self._total = len(ids)

    @pytest.hookimpl(wrapper=True)
    def pytest_report_teststatus(self):
        category, _letter, word = yield
        return category, "", word

    def pytest_runtest_logreport(self, report):
        terminal = self._config.pluginmanager.get_plugin("terminalreporter")
        if report.failed:
            self._failed += 1
            terminal.write(f"{'\r\x1b[K' * terminal.isatty()}Failed: {report.nodeid}\n", flush=True)
        if report.when != "teardown":
            return
        self._done += 1
        line = f"Ran {self._done} of {self._total} tests" + (f", {self._failed} failed" if self._failed else "")
        if terminal.isatty():
            terminal.write(f"\r{line}", flush=True)
        elif time.monotonic() - self._logged >= LOG_EVERY_S:
            self._logged = time.monotonic()
            terminal.write(line + "\n", flush=True)
