"""What tests cost: --record-costs measures it, and costs.json keeps it for `tiers.py`.

A cost is the processor time of all cases of a test function, with their fixtures and with the
processes that they have waited for. Unlike wall time, it hardly depends on what else is running.
"""

import json
import resource
import time
from collections import defaultdict
from pathlib import Path

import pytest

from tests import seeds

ROOT = Path(__file__).parents[1]
COSTS = ROOT / "tests/costs.json"
LISTED_MIN_S = 0.03


def function_of(nodeid):
    """Return the file and the name of a test's function."""
    file, _, name = nodeid.partition("[")[0].partition("::")
    return file, name


def read_costs():
    """Return the seconds of each listed function, by file and name."""
    return json.loads(COSTS.read_text())


def updated(costs, measured):
    """Return the costs with those of the measured files replaced, and without deleted files."""
    files = {file for file, _ in measured}
    found = {file: each for file, each in costs.items() if file not in files}
    for (file, name), seconds in measured.items():
        if seconds >= LISTED_MIN_S:
            found.setdefault(file, {})[name] = round(seconds, 2)
    return {file: each for file, each in found.items() if (ROOT / file).is_file()}


def write_costs(costs):
    COSTS.write_text(json.dumps(costs, indent=1, sort_keys=True) + "\n")


def _processor_s():
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


class Recorder:
    """Measures where a test runs. Its report carries the result to the process that writes."""

    def __init__(self, config):
        option = config.option
        is_chosen = option.quick or option.passed or option.keyword or option.markexpr
        if is_chosen or "::" in "".join(config.args):
            raise pytest.UsageError("--record-costs needs whole files")
        self._measured = defaultdict(float)
        self._seeds = {}
        self._since_s = 0.0

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logstart(self):
        seeds.found.clear()
        self._since_s = _processor_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        report.processor_s = _processor_s() - self._since_s
        report.seeds = dict(seeds.found)
        return report

    def pytest_runtest_logreport(self, report):
        if report.when == "teardown":
            self._measured[function_of(report.nodeid)] += report.processor_s
            self._seeds[report.nodeid] = report.seeds

    def pytest_sessionfinish(self, session):
        if not hasattr(session.config, "workerinput"):
            write_costs(updated(read_costs(), self._measured))
            seeds.write_seeds(self._seeds)
