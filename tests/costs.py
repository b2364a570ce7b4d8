"""The measured costs of the tests, from which `tiers` chooses what each check runs.

--record-costs updates costs.json for the files that it runs, and lists the cost of every test in
build/test-costs.tsv. Costs are CPU time, which depends little on what else the machine does.
"""

import json
import resource
from collections import defaultdict
from dataclasses import asdict, dataclass, field
from pathlib import Path

import pytest

from tests import seeds

ROOT = Path(__file__).parents[1]
COSTS = ROOT / "tests/costs.json"
TEST_COSTS = ROOT / "build/test-costs.tsv"
CHEAP_CPU_S_MAX = 0.8


@dataclass
class FileCost:
    """What the tests of one file take. A test is cheap unless `costly` lists it."""

    cheap_s: float = 0
    """The elapsed time of its cheap tests."""
    simple_functions: int = 0
    """How many test functions have cheap and simple cases; see `is_simple`."""
    simple_cpu_s: float = 0
    """The CPU time of those cases."""
    costly: dict[str, list[float]] = field(default_factory=dict)
    """The CPU time and the elapsed time of each other test."""


@dataclass
class Measurement:
    """What one test has taken, including its fixtures and the processes that it has started."""

    is_simple: bool
    cpu_s: float = 0
    elapsed_s: float = 0


def is_simple(item):
    """Return whether a test needs no process, socket or search, and so suits `make test`."""
    is_search = getattr(item.obj, "is_hypothesis_test", False)
    return not (is_search or any(map(item.get_closest_marker, ("integration", "campaign"))))


def split_id(nodeid):
    """Return the file of a test, and its name with its case."""
    file, _, name = nodeid.partition("::")
    return file, name


def read_costs():
    """Return the cost of each measured file."""
    return {file: FileCost(**cost) for file, cost in json.loads(COSTS.read_text()).items()}


def write_costs(costs):
    """Store the costs of the files that still exist, one file on each line."""
    lines = [
        f" {json.dumps(file)}: {json.dumps({k: v for k, v in asdict(cost).items() if v})}"
        for file, cost in sorted(costs.items())
        if (ROOT / file).is_file()
    ]
    COSTS.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def summarize(measurements):
    """Return the cost of a file, given the measurement of each test by its name."""
    cheap = {name: each for name, each in measurements.items() if each.cpu_s <= CHEAP_CPU_S_MAX}
    simple = {name: each for name, each in cheap.items() if each.is_simple}
    return FileCost(
        cheap_s=round(sum(each.elapsed_s for each in cheap.values())),
        simple_functions=len({name.partition("[")[0] for name in simple}),
        simple_cpu_s=round(sum(each.cpu_s for each in simple.values()), 2),
        costly={
            name: [round(each.cpu_s, 1), round(each.elapsed_s)]
            for name, each in sorted(measurements.items())
            if name not in cheap
        },
    )


def slowest_first(items, costs):
    """Order tests by the time of their file, so that no process is busy long after the others.

    Files that wait are mixed with files that compute. Otherwise, those with real processes come
    first. They leave the cores idle while they wait, and overload them when they all start.
    """
    seconds = {}
    with_processes = set()
    for item in items:
        file, name = split_id(item.nodeid)
        cost = costs.get(file, FileCost())
        seconds.setdefault(file, max(cost.cheap_s, 1))
        if name in cost.costly:
            seconds[file] += cost.costly[name][1]
        if item.get_closest_marker("integration"):
            with_processes.add(file)
    places = {}
    for files in (with_processes, seconds.keys() - with_processes):
        total_s = sum(seconds[file] for file in files)
        start_s = 0
        for file in sorted(files, key=lambda file: (-seconds[file], file)):
            places[file] = (start_s / total_s, -seconds[file], file)
            start_s += seconds[file]
    return sorted(items, key=lambda item: places[split_id(item.nodeid)[0]])


class Recorder:
    """Records costs and seeds. A test's report carries them to the process that writes.

    The tests of a file pay equal parts of the fixtures that they share. Otherwise, the test that
    happens to run first or last would seem costly.
    """

    def __init__(self, config):
        option = config.option
        is_whole = option.markexpr in ("", "not campaign") and "::" not in "".join(config.args)
        if option.tier or option.keyword or not is_whole:
            raise pytest.UsageError("--record-costs needs whole files")
        self._measurements = defaultdict(dict)
        self._shared_cpu_s = defaultdict(float)
        self._seeds = {}
        self._phase_start = 0.0
        self._shared_in_phase_s = 0.0

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logstart(self):
        seeds.found.clear()
        self._phase_start = _cpu_time()

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef):
        start = _cpu_time()
        try:
            return (yield)
        finally:
            if fixturedef.scope != "function":
                self._shared_in_phase_s += _cpu_time() - start

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self, item, nextitem):
        try:
            return (yield)
        finally:
            if nextitem is None or nextitem.path != item.path:  # the shared fixtures have ended
                self._shared_in_phase_s = _cpu_time() - self._phase_start

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item):
        report = yield
        now = _cpu_time()
        report.seeds = dict(seeds.found)
        report.is_simple = is_simple(item)
        report.shared_cpu_s = self._shared_in_phase_s
        report.own_cpu_s = now - self._phase_start - self._shared_in_phase_s
        self._phase_start = now
        self._shared_in_phase_s = 0.0
        return report

    def pytest_runtest_logreport(self, report):
        if not hasattr(report, "own_cpu_s"):  # its process has crashed
            return
        file, name = split_id(report.nodeid)
        if report.when == "call" and report.passed:
            self._seeds[report.nodeid] = report.seeds
        if "campaign" not in report.keywords:
            measurement = self._measurements[file].setdefault(name, Measurement(report.is_simple))
            measurement.cpu_s += report.own_cpu_s
            measurement.elapsed_s += report.duration
            self._shared_cpu_s[file] += report.shared_cpu_s

    def pytest_sessionfinish(self, session):
        if hasattr(session.config, "workerinput"):
            return
        rows = []
        for file, tests in self._measurements.items():
            for name, each in tests.items():
                each.cpu_s += self._shared_cpu_s[file] / len(tests)
                rows.append((each.cpu_s, each.elapsed_s, each.is_simple, f"{file}::{name}"))
        measured = {file: summarize(tests) for file, tests in self._measurements.items()}
        write_costs(read_costs() | measured)
        seeds.write_seeds(self._seeds)
        TEST_COSTS.parent.mkdir(exist_ok=True)
        with TEST_COSTS.open("w") as listing:
            listing.write("cpu_s\telapsed_s\tsimple\ttest\n")
            listing.writelines(
                "{:.3f}\t{:.3f}\t{}\t{}\n".format(*row) for row in sorted(rows)[::-1]
            )


def _cpu_time():
    """Return the CPU seconds of this process and of its children that have ended."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)
