"""A plugin for pytest: the fixture `kit`, and a guard against reaching a real cluster.

pytest imports it wherever coord is installed, so the rest of coord is imported only when needed.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from coord.workers.facade.app import App
    from coord.workers.testing.kit import Kit

_MARKER = "coord_cluster"
_REFUSAL = f"this test uses a real cluster; give it the fixture `kit`, or the marker {_MARKER}"


def pytest_addoption(parser: pytest.Parser) -> None:
    """Declare the setting."""
    parser.addini("coord_app", "The App for the fixture `kit`, as for -A; switches the guard on.")


def pytest_configure(config: pytest.Config) -> None:
    """Declare the marker, and switch the guard on."""
    config.addinivalue_line("markers", f"{_MARKER}: may use a real cluster of coord")
    if config.getini("coord_app"):
        config.pluginmanager.register(_Guard())


@pytest.fixture
def coord_app(pytestconfig: pytest.Config) -> "App":
    """Return the application that the setting `coord_app` names; override it to give another."""
    from coord.workers.facade.load import load_app

    if not (path := pytestconfig.getini("coord_app")):
        pytest.fail('name the App in the settings of pytest: coord_app = "shop.jobs:app"', False)
    return load_app(path)


@pytest.fixture
def kit(coord_app: "App") -> Iterator["Kit"]:
    """Run the jobs of the application in the test's process, on a clock that starts now."""
    from datetime import UTC, datetime

    from coord.workers.testing.kit import Kit

    with Kit(coord_app, start=datetime.now(UTC).isoformat()) as entered:
        yield entered


class _Guard:
    """Fails a test in which an App connects outside a kit, even if the error is swallowed."""

    _has_refused = False

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Iterator[None]:
        """Guard a test with its fixtures of all scopes, such as Django's `setUpTestData`."""
        from coord.workers.facade.connections import Connections

        async def refuse(_: Connections) -> Any:
            self._has_refused = True
            raise RuntimeError(_REFUSAL)

        self._has_refused = False
        with pytest.MonkeyPatch.context() as patch:
            if not item.get_closest_marker(_MARKER):
                patch.setattr(Connections, "store", refuse)  # a kit's subclass has its own
            yield

    @pytest.fixture(autouse=True)
    def _coord_guard(self) -> Iterator[None]:
        yield
        if self._has_refused:
            pytest.fail(_REFUSAL, pytrace=False)
