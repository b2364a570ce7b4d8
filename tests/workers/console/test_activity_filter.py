"""What the activity log records of bulk changes, and how it finds them."""

import base64

import pytest

from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job

pytestmark = pytest.mark.integration


def test_bulk_changes_are_found_by_their_last_schedule(browser):
    rows = "".join(f"p{number:02},push,2098-03-01,9:00\n" for number in range(25))
    file = base64.b64encode(f"name,job,date,time\n{rows}".encode()).decode()
    browser.post("/api/v1/schedule-changes/import", file=file)
    lines = browser.get("/api/v1/due-times?day=2098-03-01")["due_times"]
    for action in ("skip", "restore", "send"):
        ids = [line["occurrence"] for line in lines]
        browser.post("/api/v1/bulk/occurrences", action=action, occurrences=ids)
    for query in ("text=P24", "name=p24"):
        records = browser.get(f"/api/v1/activity?{query}")["records"]
        assert [record["action"] for record in records] == ["send", "restore", "skip", "import"]
    due = lines[0]["due_unix_ms"]
    assert records[2]["runs"] == {"count": 25, "first_unix_ms": due, "last_unix_ms": due}
    assert browser.get("/api/v1/activity?name=p25")["records"] == []


def test_a_bulk_request_of_a_program_leaves_one_record(browser):
    new_jobs = [NewJob("mail", Job("send"))] * 30
    browser.call(lambda: browser.jobs.enqueue_many(new_jobs))
    reply = browser.http.post("/api/v1/bulk/jobs/cancel", json={"match": {"queue": ["mail"]}})
    assert reply.json()["done"] == 30
    (record,) = browser.get("/api/v1/activity")["records"]
    assert (record["action"], record["count"], record["source"]) == ("cancel", 30, "program")
