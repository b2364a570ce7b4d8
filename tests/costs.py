"""Starts the slowest test files first, so that no process is still busy long after the others.

costs.json has the seconds that each slow file takes, and --record-costs updates it. The campaigns
of a file have an entry of their own, such as "tests/test_sim.py::campaigns".
Costs never decide whether a test runs.

The option also lists the seconds and the CPU seconds of each test in build/test-costs.tsv.
A process that a test starts is counted when it has ended, so that of a shared fixture counts for
the last test that uses it.
"""

import json
import os
from collections import defaultdict
from pathlib import Path

import pytest

from tests import seeds

ROOT = Path(__file__).parents[1]
COSTS = ROOT / "tests/costs.json"
TEST_COSTS = ROOT / "build/test-costs.tsv"
CAMPAIGNS = "::campaigns"
LISTED_MIN_S = 5
UNLISTED_S = {True: 3, False: 1}
"""The cost of any other file, by whether it has real processes."""


def read_costs():
    """Return the seconds of each listed file."""
    return json.loads(COSTS.read_text())


def costly_first(items, suffix=""):
    """Order tests by the cost of their file, and mix files that wait with files that compute.

    Otherwise, the files with real processes come first. They leave the cores idle while they wait,
    and overload them when they all start something.
    """
    files = dict.fromkeys(map(_file_of, items), False)
    files |= {_file_of(item): True for item in items if item.get_closest_marker("integration")}
    listed = read_costs()
    places = {}
    for kind, unlisted_s in UNLISTED_S.items():
        costs = {
            file: listed.get(file + suffix, unlisted_s) for file in files if files[file] == kind
        }
        total_s = sum(costs.values())
        start_s = 0
        for file in sorted(costs, key=costs.get, reverse=True):
            places[file] = (start_s / total_s, -costs[file])
            start_s += costs[file]
    return sorted(items, key=lambda item: places[_file_of(item)])


def suffix_of(config):
    """Return what follows the name of a file in the entries for this run."""
    return CAMPAIGNS if config.option.markexpr == "campaign" else ""


def _file_of(test):
    return test.nodeid.partition("::")[0]


def updated(costs, measured):
    """Return the costs with those of the measured files replaced, and without deleted files."""
    return {
        file: round(seconds)
        for file, seconds in (costs | measured).items()
        if seconds >= LISTED_MIN_S and (ROOT / file.removesuffix(CAMPAIGNS)).is_file()
    }


def write_costs(costs):
    COSTS.write_text(json.dumps(costs, indent=1, sort_keys=True) + "\n")


class Recorder:
    """Records costs and seeds. A test's report carries them to the process that writes."""

    def __init__(self, config):
        option = config.option
        is_whole_tier = option.markexpr in ("", "campaign", "not campaign")
        if option.quick or option.keyword or not is_whole_tier or "::" in "".join(config.args):
            raise pytest.UsageError("--record-costs needs whole files")
        self._seconds = defaultdict(float)
        self._cpu_seconds = {}
        self._cpu_at_start = 0.0
        self._seeds = {}
        self._skipped = set()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logstart(self):
        seeds.found.clear()
        self._cpu_at_start = _cpu_time()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        report.seeds = dict(seeds.found)
        report.cpu_seconds = _cpu_time() - self._cpu_at_start
        return report

    def pytest_runtest_logreport(self, report):
        self._seconds[report.nodeid] += report.duration
        if report.skipped:  # it keeps its recorded seeds
            self._skipped.add(report.nodeid)
        if report.when == "teardown" and report.nodeid not in self._skipped:
            self._seeds[report.nodeid] = report.seeds
            self._cpu_seconds[report.nodeid] = report.cpu_seconds

    def pytest_sessionfinish(self, session):
        if hasattr(session.config, "workerinput"):
            return
        measured = defaultdict(float)
        for test, seconds in self._seconds.items():
            measured[test.partition("::")[0] + suffix_of(session.config)] += seconds
        write_costs(updated(read_costs(), measured))
        seeds.write_seeds(self._seeds)
        TEST_COSTS.parent.mkdir(exist_ok=True)
        with TEST_COSTS.open("w") as file:
            file.write("cpu_s\tseconds\ttest\n")
            for test, cpu in sorted(self._cpu_seconds.items(), key=lambda each: -each[1]):
                file.write(f"{cpu:.2f}\t{self._seconds[test]:.2f}\t{test}\n")


def _cpu_time():
    """Return the CPU seconds of this process and of its children that have ended."""
    return sum(os.times()[:4])
