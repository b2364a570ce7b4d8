"""Scenarios for queues and limits."""

from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from tests.workers.console.api.scenario import Case, scenario


def enqueue(browser):
    browser.call(lambda: browser.jobs.enqueue_many([NewJob("mail", Job("send", {}))]))


def is_paused(browser):
    return "pause" in browser.get("/api/v1/queues/mail")["shut"]


@scenario("pause_queue")
def pause_a_queue(browser):
    enqueue(browser)
    yield Case(
        path="/queues/mail/pause",
        shows=("Queue mail", "paused"),
        is_done=lambda: is_paused(browser),
        meanwhile=None,
        only_stops=True,
    )


@scenario("resume_queue")
def resume_a_queue(browser):
    browser.post("/api/v1/queues/mail/pause", reason="deploy")
    yield Case(
        path="/queues/mail/resume",
        shows=("paused: deploy", "active", "The waiting jobs will start."),
        is_done=lambda: not is_paused(browser),
        meanwhile=lambda: browser.post("/api/v1/queues/mail/pause", reason="deploy"),
        harmless=lambda: enqueue(browser),
    )


def rules(browser):
    return [limit["text"] for limit in browser.get("/api/v1/limits")]


@scenario("set_limit")
def change_a_limit(browser):
    browser.post("/api/v1/limits/sms/set", concurrency=3)
    yield Case(
        path="/limits/sms/set",
        body={"concurrency": 5},
        shows=("3 at once", "5 at once"),
        is_done=lambda: rules(browser) == ["5 at once"],
        meanwhile=lambda: browser.post("/api/v1/limits/sms/set", concurrency=1),
    )


@scenario("remove_limit")
def remove_a_limit(browser):
    browser.post("/api/v1/limits/sms/set", concurrency=3)
    yield Case(
        path="/limits/sms/remove",
        shows=("3 at once", "no rule"),
        is_done=lambda: not rules(browser),
        meanwhile=lambda: browser.post("/api/v1/limits/sms/set", concurrency=1),
    )
