"""A nightly pipeline in the test kit."""

from collections.abc import Iterator

import pytest

from coord.workers import Kit
from tests.workers.schedules.nightly import START, Nightly


@pytest.fixture
def nightly() -> Nightly:
    return Nightly()


@pytest.fixture
def kit(nightly: Nightly) -> Iterator[Kit]:
    with Kit(nightly.app, start=START) as entered:
        yield entered
