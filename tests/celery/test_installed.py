"""The only test here that is collected without Celery. It explains why the others are not."""

import pytest


def test_celery_finds_coord() -> None:
    reason = "Celery is not installed, so nothing in tests/celery runs: pip install celery"
    celery = pytest.importorskip("celery", reason=reason)
    with celery.Celery(broker="coord://", set_as_current=False) as app:
        assert app.connection().transport.driver_type == "coord"
