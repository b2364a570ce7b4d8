"""Each test that takes a shop runs for `def` and for `async def`."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from coord.workers import App, Kit
from tests.workers.flows.both import Shop
from tests.workers.flows.releases import MODULE, Releases


@pytest.fixture(params=["def", "async def"])
def shop(request: pytest.FixtureRequest) -> Shop:
    return Shop(is_async=request.param != "def")


@pytest.fixture
def kit(shop: Shop) -> Iterator[Kit]:
    with Kit(shop.app) as entered:
        yield entered


@pytest.fixture
def releases(tmp_path: Path) -> Iterator[Releases]:
    app = App()
    with Kit(app, check_flows=False) as entered:
        yield Releases(app, entered, tmp_path)
    sys.modules.pop(MODULE, None)
