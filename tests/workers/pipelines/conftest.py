"""Fixtures for the tests of pipelines."""

import pytest

from tests.workers.pipelines.sales import Sales


@pytest.fixture
def sales():
    application = Sales()
    with application.kit:
        application.release()
        yield application
