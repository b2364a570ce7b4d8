"""Selects the tests of `make test` by their markers, and lets a complete run skip nothing.

--quick runs the files that are marked `quick`, except for their Hypothesis tests and the tests
that have one of SLOW_MARKERS. It does not import any other test file.

CI leaves the tests that have one of RELEASE_MARKERS to the release check, so no guarantee may name
one. With --search-seconds, each search among the campaigns gets a fixed time; see `Searches`.
With --passed, several runs share their tests: each leaves out what an earlier one has passed.
"""

import re
from collections import Counter
from contextlib import nullcontext
from pathlib import Path

import pytest

from tests.costs import Recorder, costly_first, suffix_of
from tests.flaky import FailureRecorder
from tests.violations import guaranteed

HERE = Path(__file__).parent
SAMPLE_EVERY = 10
SEARCH_CASES_MIN = 11
RELEASE_MARKERS = {"campaign", "extended"}
SLOW_MARKERS = {"foreign", "integration", "long", *RELEASE_MARKERS}
# A skip for what no installation can give begins its reason so: root, Linux, IPv6.
CANNOT = "this machine "
OUT_OF_TIME = "its search has used its time"

_GUARANTEE = re.compile(r"\[`(test_\w+)`\]\(\.\./\.\./(tests/[\w/]+\.py)\)")


def sampled(cases, *marks):
    """Return the cases of a campaign as parameters; CI runs the first, and every tenth after it."""
    return [
        pytest.param(
            *(case if isinstance(case, tuple) else [case]),
            marks=[*marks, pytest.mark.campaign] if at % SAMPLE_EVERY else marks,
        )
        for at, case in enumerate(cases)
    ]


def function_of(nodeid):
    """Return the file and the name of a test's function."""
    file, _, name = nodeid.partition("[")[0].partition("::")
    return file, name


def has_quick_tests(path):
    """Return whether a test file or a folder uses the marker, without importing anything."""
    files = path.rglob("test_*.py") if path.is_dir() else [path]
    return any(b"mark.quick" in file.read_bytes() for file in files)


class Quick:
    """Selects the tests of `make test`."""

    @pytest.hookimpl(trylast=True)  # after pytest has excluded build/ and virtual environments
    def pytest_ignore_collect(self, collection_path):
        return None if has_quick_tests(collection_path) else True

    @pytest.hookimpl(tryfirst=True)  # Hypothesis parses all imported modules if it finds a test
    def pytest_collection_modifyitems(self, config, items):
        config.hook.pytest_deselected(items=[item for item in items if not _is_quick(item)])
        items[:] = filter(_is_quick, items)


def _is_quick(item):
    is_slow = any(marker.name in SLOW_MARKERS for marker in item.own_markers)
    is_search = getattr(item.obj, "is_hypothesis_test", False)
    return item.get_closest_marker("quick") and not (is_slow or is_search)


class Tiers:
    """Keeps the tests of guarantees in CI, and orders the files for several processes."""

    def __init__(self, guarantees):
        self.guarantees = guarantees
        self.collected = []
        """The ids of all tests, before any is left out."""

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item):
        """Every assertion in the test of a guarantee is a check of that guarantee."""
        is_guarantee = function_of(item.nodeid) in self.guarantees
        with guaranteed() if is_guarantee else nullcontext():
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, config, items):
        self.collected = [each.nodeid for each in items]
        for item in items:
            is_guarantee = function_of(item.nodeid) in self.guarantees
            if is_guarantee and any(map(item.get_closest_marker, RELEASE_MARKERS)):
                raise pytest.UsageError(f"a guarantee names {item.nodeid}, so CI must run it")
        yield  # -k and -m take cases away
        if hasattr(config, "workerinput"):
            items[:] = costly_first(items, suffix_of(config))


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


class Searches:
    """Ends each search among the campaigns when it has used its time.

    A search is a test function with many cases, or a file that tests a simulator. The order is
    random, so each run takes other cases. A case that failed in its last run is never omitted.
    """

    def __init__(self, seconds):
        self._seconds = seconds
        self._search_of = {}
        self._used = Counter()

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config, items):
        failed = config.cache.get("cache/lastfailed", {})
        tests = [item.nodeid for item in items if item.get_closest_marker("campaign")]
        cases = Counter(map(function_of, tests))
        for test in set(tests) - set(failed):
            if cases[function_of(test)] >= SEARCH_CASES_MIN:
                self._search_of[test] = function_of(test)
            elif test.startswith("tests/simulation/"):
                self._search_of[test] = function_of(test)[0]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item):
        search = self._search_of.get(item.nodeid)
        if search and self._used[search] >= self._seconds:
            pytest.skip(OUT_OF_TIME)

    def pytest_runtest_logreport(self, report):
        self._used[self._search_of.get(report.nodeid)] += report.duration

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self, report):
        return ("omitted", "", "OMITTED") if _skip_reason(report) == OUT_OF_TIME else None


def pytest_addoption(parser):
    parser.addoption("--search-seconds", type=float, help="limit each search among the campaigns")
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
    config.pluginmanager.register(Tiers(guarantees), "tiers")
    if config.option.quick:
        config.pluginmanager.register(Quick())
    if config.option.passed:
        config.pluginmanager.register(Passed(config.option.passed))
    if config.option.search_seconds:
        config.pluginmanager.register(Searches(config.option.search_seconds))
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
    reason = _skip_reason(report)
    is_refused = reason is not None and not reason.startswith((CANNOT, OUT_OF_TIME))
    if config.option.no_skips and is_refused:
        report.outcome, report.longrepr = "failed", f"skipped under --no-skips: {reason}"
    return report


def _skip_reason(report):
    if report.skipped and not hasattr(report, "wasxfail"):
        return report.longrepr[2].removeprefix("Skipped: ")
    return None
