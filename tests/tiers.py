"""Which tests are quick, which wait for a release, and the rule that a complete run skips nothing.

With --quick, each test function has a budget of processor time, and runs as many of its cases as
fit. One that a guarantee names has a much larger budget. What a function costs is in costs.json
(see `costs.py`). One that is not listed there counts as free, so a new test is quick unless its
markers say otherwise: `campaign`, `long` and `foreign` have no budget, and `integration` only for a
guarantee. A test that is marked `smoke` always runs.

CI leaves the tests that are marked `campaign` to the release check, so no guarantee may name one.
With --passed, several runs share their tests: each leaves out what an earlier one has passed.
"""

import re
from collections import defaultdict
from contextlib import nullcontext
from pathlib import Path

import pytest

from tests.costs import Recorder, function_of, read_costs
from tests.flaky import FailureRecorder
from tests.violations import guaranteed

HERE = Path(__file__).parent
BUDGET_S = 0.03
GUARANTEE_BUDGET_S = 0.5
SMOKE_BUDGET_S = 600.0
COSTLY_FILE_S = 15.0
SAMPLE_EVERY = 10
UNLISTED_SLOW_S = 3.0  # a guess for a test with one of these markers
_SLOW = ("campaign", "long", "foreign", "integration")
# A skip for what no installation can give begins its reason so: root, Linux, IPv6.
CANNOT = "this machine "

_GUARANTEE = re.compile(r"\[`(test_\w+)`\]\(\.\./\.\./(tests/[\w/]+\.py)\)")
_MARKED_FILE = re.compile(rb"^pytestmark = .*(mark\.(long|foreign|integration)|IN_BROWSER)", re.M)


def sampled(cases, *marks):
    """Return the cases of a campaign as parameters; CI runs the first, and every tenth after it."""
    return [
        pytest.param(
            *(case if isinstance(case, tuple) else [case]),
            marks=[*marks, pytest.mark.campaign] if at % SAMPLE_EVERY else marks,
        )
        for at, case in enumerate(cases)
    ]


class Tiers:
    """Selects the quick tests, or else orders the files for several processes."""

    def __init__(self, costs, guarantees):
        self.costs = costs
        self.guarantees = guarantees
        self.collected = []
        """The ids of all tests, before any is left out."""
        self._guarantee_files = {HERE.parent / file for file, _ in guarantees}

    def budget_s(self, item):
        markers = {each.name for each in item.iter_markers()}
        if "smoke" in markers:
            return SMOKE_BUDGET_S
        if markers & {"campaign", "long", "foreign"}:
            return 0
        if function_of(item.nodeid) in self.guarantees:
            return GUARANTEE_BUDGET_S
        return 0 if "integration" in markers else BUDGET_S

    def quick(self, items):
        """Return the tests that fit their budgets, the same in whatever order they come."""
        functions = defaultdict(list)
        for item in sorted(items, key=lambda each: each.nodeid):
            functions[function_of(item.nodeid)].append(item)
        chosen = set()
        for (file, name), cases in functions.items():
            case_s = self.costs.get(file, {}).get(name, 0) / len(cases)
            fit = [each for each in cases if self.budget_s(each) > case_s]
            count = min(len(fit), int(self.budget_s(fit[0]) / case_s)) if fit and case_s else None
            chosen.update([fit[i * len(fit) // count] for i in range(count)] if count else fit)
        return chosen

    def costly_first(self, items):
        """A costly file that began last would keep one process busy and leave the others idle."""
        file_s = {file: sum(functions.values()) for file, functions in self.costs.items()}
        for item in items:
            file, name = function_of(item.nodeid)
            if name not in self.costs.get(file, ()) and any(map(item.get_closest_marker, _SLOW)):
                file_s[file] = file_s.get(file, 0) + UNLISTED_SLOW_S
        place = {file: -seconds for file, seconds in file_s.items() if seconds >= COSTLY_FILE_S}
        return sorted(items, key=lambda each: place.get(function_of(each.nodeid)[0], 0))

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item):
        """Every assertion in the test of a guarantee is a check of that guarantee."""
        is_guarantee = function_of(item.nodeid) in self.guarantees
        with guaranteed() if is_guarantee else nullcontext():
            return (yield)

    def pytest_ignore_collect(self, collection_path, config):
        """Only saves the quick tier the time of importing files of which it runs nothing."""
        is_test = collection_path.match("test_*.py")
        if config.option.quick and is_test and collection_path not in self._guarantee_files:
            return bool(_MARKED_FILE.search(collection_path.read_bytes())) or None
        return None

    @pytest.hookimpl(tryfirst=True)  # before -k and -m take cases away
    def pytest_collection_modifyitems(self, config, items):
        self.collected = [each.nodeid for each in items]
        for item in items:
            if function_of(item.nodeid) in self.guarantees and item.get_closest_marker("campaign"):
                raise pytest.UsageError(f"a guarantee names {item.nodeid}, so it is no campaign")
        if config.option.quick:
            chosen = self.quick(items)
            config.hook.pytest_deselected(items=[each for each in items if each not in chosen])
            items[:] = [each for each in items if each in chosen]
        elif hasattr(config, "workerinput"):
            items[:] = self.costly_first(items)


class Passed:
    """Leaves out the tests that a file lists, and adds those that pass."""

    def __init__(self, file):
        self._file = file
        self._passed = set()
        self._others = set()

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config, items):
        known = set(self._file.read_text().splitlines() if self._file.exists() else ())
        config.hook.pytest_deselected(items=[each for each in items if each.nodeid in known])
        items[:] = [each for each in items if each.nodeid not in known]

    def pytest_runtest_logreport(self, report):
        if not report.passed:
            self._others.add(report.nodeid)
        elif report.when == "call":
            self._passed.add(report.nodeid)

    def pytest_sessionfinish(self, session):
        if not hasattr(session.config, "workerinput"):
            with self._file.open("a") as file:
                file.writelines(f"{name}\n" for name in sorted(self._passed - self._others))


def pytest_addoption(parser):
    parser.addoption(
        "--passed", type=Path, help="leave out the tests in this file, and add those that pass"
    )
    parser.addoption("--failures", type=Path, help="record failed tests for tests/flaky.py")
    parser.addoption("--quick", action="store_true", help="run only the tests of `make test`")
    parser.addoption(
        "--record-costs", action="store_true", help="update the costs and seeds of the files run"
    )
    parser.addoption(
        "--no-skips", action="store_true", help="fail a test whose package or program is missing"
    )


def pytest_configure(config):
    page = (HERE.parent / "docs/reference/guarantees.md").read_text()
    guarantees = {(file, name) for name, file in _GUARANTEE.findall(page)}
    config.pluginmanager.register(Tiers(read_costs(), guarantees), "tiers")
    if config.option.passed:
        config.pluginmanager.register(Passed(config.option.passed))
    if config.option.failures:
        config.pluginmanager.register(FailureRecorder(config.option.failures))
    if config.option.record_costs:
        config.pluginmanager.register(Recorder(config))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    report = _refusing_skips((yield), collector.config)
    if isinstance(collector, pytest.Directory) and collector.config.option.quick:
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
    if config.option.no_skips and report.skipped and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not reason.startswith(CANNOT):
            report.outcome, report.longrepr = "failed", f"skipped under --no-skips: {reason}"
    return report
