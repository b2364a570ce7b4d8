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
    @pytest.fixture(autouse=True)
    def _coord_guard(self, request: pytest.FixtureRequest) -> Iterator[None]:
        """Fail a test in which an App connects outside a kit, even if the error is swallowed."""
        from coord.workers.facade.connections import Connections

        connect, refused = Connections.store, []

        async def guarded(connections: Connections) -> Any:
            if type(connections) is Connections:  # a kit has a subclass
                refused.append(connections)
                raise RuntimeError(_REFUSAL)
            return await connect(connections)

        with pytest.MonkeyPatch.context() as patch:
            if not request.node.get_closest_marker(_MARKER):
                patch.setattr(Connections, "store", guarded)
            yield
        if refused:
            pytest.fail(_REFUSAL, pytrace=False)
