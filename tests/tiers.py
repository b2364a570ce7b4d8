"""Chooses the tests of each check by their measured costs, and lets a complete run skip nothing.

    --tier quick   `make test`: each package's cheapest files, and SMOKE_TEST
    --tier ci      `.ci/run`: all cheap tests, the guarantees, and ALWAYS_IN_CI

The release check runs everything except the campaigns. A test that has not been measured counts as
cheap, so CI runs every new test. `costs` has the measurements.
"""

import re
from collections import defaultdict
from contextlib import nullcontext
from pathlib import Path, PurePosixPath

import pytest

from tests.costs import ROOT, Recorder, is_simple, read_costs, slowest_first, split_id
from tests.flaky import FailureRecorder
from tests.violations import guaranteed

HERE = Path(__file__).parent
SAMPLE_EVERY = 10
QUICK_CPU_S = 40
"""The budget of `make test`, without the start of pytest and the smoke test."""
IMPORT_CPU_S = 0.08
"""What it costs to compile a test file, and to collect it in each of two processes."""
PACKAGE_FOLDERS = ("tests/coord/", "tests/recipes/", "tests/transport/", "tests/workers/")
SMOKE_TEST = "tests/integration/test_smoke.py"
ALWAYS_IN_CI = (
    SMOKE_TEST,
    "tests/docs/",
    "tests/examples/",
    "tests/house/",
    "tests/ratchet/",
    "tests/releases/test_going_back.py",
    "tests/releases/test_rolling_upgrade.py",
    "tests/releases/test_stored_data.py",
    "tests/scorecard/",
    "tests/workers/console/test_every_action.py",
)
"""The beginnings of the IDs of the tests that CI runs whatever they cost."""
# A skip for what no installation can give begins its reason so: root, Linux, IPv6.
CANNOT = "this machine "

_GUARANTEE = re.compile(r"\[`(test_\w+)`\]\(\.\./\.\./(tests/[\w/]+\.py)\)")


def sampled(cases, *marks):
    """Return cases as parameters, all of which are campaigns except every tenth."""
    return [
        pytest.param(
            *(case if isinstance(case, tuple) else [case]),
            marks=[*marks, pytest.mark.campaign] if at % SAMPLE_EVERY else marks,
        )
        for at, case in enumerate(cases)
    ]


def package_of(file):
    """Return the folder of the tests that mirrors a package, such as tests/workers/flows."""
    return "/".join(PurePosixPath(file).parts[:-1][:3])


def choose_quick_files(costs):
    """Divide the budget among the packages, in proportion to their numbers of test functions.

    Each package uses its share for the files with the least time for each function. It gets the
    first of them in any case.
    """
    cpu_s = {
        file: IMPORT_CPU_S + cost.simple_cpu_s
        for file, cost in costs.items()
        if cost.simple_functions and file.startswith(PACKAGE_FOLDERS)
    }
    packages = defaultdict(list)
    for file in sorted(cpu_s, key=lambda file: cpu_s[file] / costs[file].simple_functions):
        packages[package_of(file)].append(file)
    share_needed = {}
    for first, *others in packages.values():
        functions = sum(costs[file].simple_functions for file in (first, *others))
        share_needed[first] = 0
        used_s = cpu_s[first]
        for file in others:
            used_s += cpu_s[file]
            share_needed[file] = used_s / functions
    chosen = {SMOKE_TEST}
    left_s = QUICK_CPU_S
    for file in sorted(share_needed, key=share_needed.get):
        left_s -= cpu_s[file]
        if left_s >= 0 or not share_needed[file]:
            chosen.add(file)
    return chosen


class Tiers:
    """Selects the tests of a tier, and orders the files for several processes."""

    def __init__(self, tier, guarantees):
        self.guarantees = guarantees
        self.collected = []
        """The IDs of all tests, before any is left out."""
        self._tier = tier
        self._costs = read_costs()
        self._quick_paths = set()
        if tier == "quick":
            files = [ROOT / file for file in choose_quick_files(self._costs)]
            self._quick_paths = {path for file in files for path in (file, *file.parents)}

    def pytest_ignore_collect(self, collection_path):
        """Importing all test files would take longer than the quick tests."""
        return True if self._quick_paths and collection_path not in self._quick_paths else None

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item):
        """Every assertion in the test of a guarantee is a check of that guarantee."""
        with guaranteed() if self._is_guarantee(item) else nullcontext():
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, config, items):
        self.collected = [each.nodeid for each in items]
        for item in filter(self._is_guarantee, items):
            if item.get_closest_marker("campaign"):
                raise pytest.UsageError(f"a guarantee names {item.nodeid}, so CI must run it")
        # Before other plugins, because Hypothesis parses all imported modules if it finds a test.
        if self._tier:
            is_in_tier = self._is_quick if self._tier == "quick" else self._is_in_ci
            config.hook.pytest_deselected(items=[item for item in items if not is_in_tier(item)])
            items[:] = filter(is_in_tier, items)
        yield
        if hasattr(config, "workerinput"):
            items[:] = slowest_first(items, self._costs)

    def _is_quick(self, item):
        return item.nodeid.startswith(SMOKE_TEST) or (is_simple(item) and self._is_cheap(item))

    def _is_in_ci(self, item):
        is_required = item.nodeid.startswith(ALWAYS_IN_CI) or self._is_guarantee(item)
        return not item.get_closest_marker("campaign") and (is_required or self._is_cheap(item))

    def _is_cheap(self, item):
        file, name = split_id(item.nodeid)
        return file not in self._costs or name not in self._costs[file].costly

    def _is_guarantee(self, item):
        return split_id(item.nodeid.partition("[")[0]) in self.guarantees


def pytest_addoption(parser):
    parser.addoption("--tier", choices=["quick", "ci"], help="run only the tests of this check")
    parser.addoption("--failures", type=Path, help="record failed tests for tests/flaky.py")
    parser.addoption(
        "--record-costs", action="store_true", help="update the costs and seeds of the files run"
    )
    parser.addoption(
        "--no-skips", action="store_true", help="fail a test whose package or program is missing"
    )


def pytest_configure(config):
    page = (ROOT / "docs/reference/guarantees.md").read_text()
    guarantees = {(file, name) for name, file in _GUARANTEE.findall(page)}
    config.pluginmanager.register(Tiers(config.option.tier, guarantees), "tiers")
    if config.option.failures:
        config.pluginmanager.register(FailureRecorder(config.option.failures))
    if config.option.record_costs:
        config.pluginmanager.register(Recorder(config))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    report = _refusing_skips((yield), collector.config)
    if isinstance(collector, pytest.Directory) and collector.config.option.tier == "quick":
        _begin_elsewhere(report.result, collector.config)
    return report


def _begin_elsewhere(entries, config):
    """Let each process compile its share of a new checkout's files, not all the same ones."""
    # The shuffle gives all processes the same order again.
    if hasattr(config, "workerinput") and config.getoption("randomly_reorganize", False):
        number = int(config.workerinput["workerid"].removeprefix("gw"))
        first = len(entries) * number // config.workerinput["workercount"]
        entries[:] = entries[first:] + entries[:first]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    return _refusing_skips((yield), item.config)


def _refusing_skips(report, config):
    reason = _skip_reason(report)
    is_refused = reason is not None and not reason.startswith(CANNOT)
    if config.option.no_skips and is_refused:
        report.outcome, report.longrepr = "failed", f"skipped under --no-skips: {reason}"
    return report


def _skip_reason(report):
    if report.skipped and not hasattr(report, "wasxfail"):
        return report.longrepr[2].removeprefix("Skipped: ")
    return None
