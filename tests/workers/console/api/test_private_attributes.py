"""The HTTP API does not show the private attributes of a stored object."""

import json

import pytest

from coord.workers import App
from tests.workers.values.private_attributes import has_password, schedule_logins

pytestmark = pytest.mark.integration


def test_the_api_shows_no_computed_attribute(browser, endpoints):
    with App(endpoints, space=browser.space) as app:
        schedule_logins(app)
        job_id = app.jobs.enqueue("default", app.schedules.find("job").schedule.job)
        pipeline_id = app.pipelines.start(app.schedules.find("line").schedule.pipeline)
    paths = ["jobs", f"jobs/{job_id}", f"jobs/{job_id}/details"]
    paths += ["schedules", "schedules/job", "schedules/line"]
    paths += [f"pipelines/{pipeline_id}{part}" for part in ("", "/details", "/stages/only")]
    for path in paths:
        assert not has_password(json.dumps(browser.get(f"/api/v1/{path}"))), path
