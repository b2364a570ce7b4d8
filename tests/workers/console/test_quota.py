"""A full quota in the HTTP API."""

import pytest

from coord.workers import App, Quota, QuotaStore

pytestmark = pytest.mark.integration


def test_a_job_that_does_not_fit_gets_429(browser):
    app = browser.http.app._application.state.application = App()
    app.job(name="send")(lambda: None)
    quotas = QuotaStore(browser.jobs.client, browser.jobs.places)
    browser.call(lambda: quotas.set("space", Quota(max_jobs=1)))
    browser.post("/api/v1/jobs", name="send")
    assert "quota space" in browser.post("/api/v1/jobs", 429, name="send")["error"]
