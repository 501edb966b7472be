"""With ``--durations``, pytest also lists the files that use the most CPU time, which is what makes CI long."""

import os
from collections import Counter

import pytest


def _cpu_s():
    """Return the CPU time of this process, and of the children that have ended."""
    return sum(os.times()[:4])


class Costs:
    """A plugin. The time of a node counts for the test that ends it, so only the sum of a file means something."""

    def __init__(self):
        self._began_s = 0.0
        self._by_file = Counter()

    def pytest_runtest_logstart(self):
        self._began_s = _cpu_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call):
        report = yield
        if call.when == "teardown":
            report.cpu_s = _cpu_s() - self._began_s  # a worker sends all attributes to the process that prints
        return report

    def pytest_runtest_logreport(self, report):
        self._by_file[report.fspath] += getattr(report, "cpu_s", 0)

    def pytest_terminal_summary(self, terminalreporter, config):
        terminalreporter.write_sep("=", f"the costliest files, of {self._by_file.total():.0f} CPU s")
        for file, cpu_s in self._by_file.most_common(config.option.durations or None):
            terminalreporter.write_line(f"{cpu_s:.1f}s {file}")
