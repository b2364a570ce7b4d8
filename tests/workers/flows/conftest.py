"""Each test that takes a shop runs for `def` and for `async def`."""

from collections.abc import Iterator

import pytest

from coord.workers import Kit
from tests.workers.flows.both import Shop


@pytest.fixture(params=["def", "async def"])
def shop(request: pytest.FixtureRequest) -> Shop:
    return Shop(is_async=request.param != "def")


@pytest.fixture
def kit(shop: Shop) -> Iterator[Kit]:
    with Kit(shop.app) as entered:
        yield entered
