"""Scenarios for queues and limits."""

from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from tests.workers.console.plans.scenario import Case, scenario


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
