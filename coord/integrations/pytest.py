"""A plugin for pytest: the fixture `kit`, and a guard against reaching a real cluster.

pytest imports it wherever coord is installed, so the rest of coord is imported only when needed.
"""

import logging
import os
import sys
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import TYPE_CHECKING, Any, cast

import pytest

from coord.process import under_test

if TYPE_CHECKING:
    from coord.testing.local import LocalCluster
    from coord.workers.app.app import App
    from coord.workers.app.connections import Connections
    from coord.workers.jobs.store import JobStore
    from coord.workers.testing.kit import Kit

_MARKER = "coord_cluster"
_REFUSAL = f"this test uses a real cluster; give it the fixture `kit`, or the marker {_MARKER}"
_UNNOTICED = "jobs that failed unnoticed"
_TRACEBACKS_MAX = 5
_GUARD = "coord-guard"
_KIT = pytest.StashKey["Kit"]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Declare the settings."""
    parser.addini("coord_app", "The App for the `kit` fixture, as for -A.")
    parser.addini("coord_eager", "Whether `kit` runs jobs as they are enqueued.", "bool")
    parser.addini(
        "coord_check_failures", "Whether an unnoticed job failure fails the test.", "bool", True
    )


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> Iterator[None]:
    """Switch the guard on before a conftest.py or another plugin imports the application."""
    finder = _PlainImports()
    sys.meta_path.insert(0, finder)
    early_config.add_cleanup(finder.uninstall)
    _guard(early_config)
    yield


def pytest_configure(config: pytest.Config) -> None:
    """Declare the marker, and switch the guard on if this plugin was loaded late."""
    config.addinivalue_line("markers", f"{_MARKER}: allow this test to use a real coord cluster")
    config.pluginmanager.register(_KitLogReporter(config))
    _guard(config)
    patch = pytest.MonkeyPatch()
    patch.setattr(under_test, "checks_failures", config.getini("coord_check_failures"))
    config.add_cleanup(patch.undo)


@pytest.fixture
def coord_app(pytestconfig: pytest.Config) -> "App":
    """Return the application that the setting `coord_app` names; override it to give another."""
    from coord.workers.app.load import load_app

    if not pytestconfig.getini("coord_app"):
        pytest.fail('set the App in your pytest configuration: coord_app = "shop.jobs:app"', False)
    # This import may create the Flask application of production, after a fixture has made its own.
    flask = sys.modules.get("coord.integrations.flask")
    guard = _guard(pytestconfig)
    with guard.reaching(guard.scratch), flask.keeping_applications() if flask else nullcontext():
        return load_app(pytestconfig.getini("coord_app"))


@pytest.fixture
def kit(coord_app: "App", request: pytest.FixtureRequest) -> Iterator["Kit"]:
    """Run the jobs of the application in the test's process, on a clock that starts now."""
    from datetime import UTC, datetime

    from coord.workers.testing.kit import Kit

    with Kit(
        coord_app, start=datetime.now(UTC).isoformat(), eager=request.config.getini("coord_eager")
    ) as entered:
        request.node.stash[_KIT] = entered
        yield entered
        del request.node.stash[_KIT]


def _guard(config: pytest.Config) -> "_Guard":
    """Return the guard, which is created at the first call."""
    if not config.pluginmanager.has_plugin(_GUARD):
        guard = _Guard()
        stack = ExitStack()
        config.pluginmanager.register(guard, _GUARD)
        stack.enter_context(guard.reaching(guard.scratch))
        config.add_cleanup(stack.close)
    return cast("_Guard", config.pluginmanager.get_plugin(_GUARD))


class _PlainImports:
    """Imports coord from its installed bytecode.

    pytest would compile all of coord again, to rewrite the assertions of a package with a plugin.
    """

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if not name.startswith("coord."):
            return None
        return PathFinder.find_spec(name, path, target)

    def uninstall(self) -> None:
        if self in sys.meta_path:
            sys.meta_path.remove(self)


class _Guard:
    """Keeps every App from real clusters.

    Outside of tests, as at an import, an App gets a store in memory that nobody reads. A test in
    which one connects outside a kit fails, even if the error is swallowed.
    """

    _has_refused = False
    _scratch: "LocalCluster | None" = None

    @contextmanager
    def reaching(self, store: Any) -> Iterator[None]:
        """Give every App its store by a function, within a block; None lets it connect."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(under_test, "store_guard", store)
            if store == self._refuse and under_test.GUARD_VARIABLE not in os.environ:
                patch.setenv(under_test.GUARD_VARIABLE, "on")
            yield

    async def scratch(self, connections: "Connections") -> "JobStore":
        """Return a store in memory."""
        from coord.testing.local import LocalCluster

        self._scratch = self._scratch or LocalCluster()
        return connections.store_on(self._scratch.client())

    async def _refuse(self, _: "Connections") -> None:
        self._has_refused = True
        raise RuntimeError(_REFUSAL)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Iterator[None]:
        """Guard a test with its fixtures of all scopes, such as Django's `setUpTestData`."""
        self._has_refused = False
        with self.reaching(None if item.get_closest_marker(_MARKER) else self._refuse):
            yield

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_teardown(self) -> None:
        """Fail a test that has tried to connect."""
        if self._has_refused:
            pytest.fail(_REFUSAL, pytrace=False)


class _KitLogReporter(logging.Handler):
    """Lists after the tests what their kits have logged, which pytest hides if they pass."""

    def __init__(self, config: pytest.Config) -> None:
        super().__init__()
        self._logged: list[str] = []
        self._reported: list[tuple[str, str]] = []
        logger = logging.getLogger("coord.kit")
        logger.addHandler(self)
        config.add_cleanup(lambda: logger.removeHandler(self))

    def emit(self, record: logging.LogRecord) -> None:
        self._logged.append(record.getMessage())

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_call(self, item: pytest.Item) -> None:
        """Check the kit once its test has passed, so that this fails and not its teardown."""
        __tracebackhide__ = True
        try:
            if kit := item.stash.get(_KIT, None):
                kit._check()
        except AssertionError as error:
            raise error.with_traceback(None) from None

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, Any]:
        """Add them to the report, which also reaches the main process of pytest-xdist."""
        if call.when == "call" and call.excinfo and (kit := item.stash.get(_KIT, None)):
            kit._check(may_raise=False)  # they may be why it has failed
        outcome = yield
        outcome.get_result().sections.extend((_UNNOTICED, text) for text in self._logged)
        self._logged.clear()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Keep those of tests that have passed; the others are shown with their failures."""
        if report.passed:
            own = (text for title, text in report.sections if title == _UNNOTICED)
            self._reported += [(report.nodeid, text) for text in own]

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        """Print them."""
        if self._reported:
            terminalreporter.section(_UNNOTICED, yellow=True)
            for number, (test, text) in enumerate(self._reported):
                shown = text if number < _TRACEBACKS_MAX else text.partition("\n")[0]
                terminalreporter.line(f"{test}: {shown}")
