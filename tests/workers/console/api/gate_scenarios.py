"""Scenarios for gates."""

from tests.workers.console.api.queue_scenarios import enqueue
from tests.workers.console.api.scenario import Case, scenario

GO = {"type": "signal", "name": "go"}
TRUCK = {"condition": GO, "queue": "mail", "rearm": "empty", "keep": True}


def post(browser, action, **body):
    return browser.post(f"/api/v1/gates/truck/{action}", **body)


def truck(browser):
    return browser.get("/api/v1/gates/truck")


def start_next_round(browser):
    post(browser, "open")
    post(browser, "shut")


@scenario("set_gate")
def create_a_gate(browser):
    yield Case(
        path="/gates/truck/set",
        body=TRUCK | {"is_new": True},
        shows=("Create gate truck?", "No job of queue mail starts"),
        is_done=lambda: "gate-truck" in browser.get("/api/v1/queues/mail")["shut"],
        meanwhile=lambda: post(browser, "set", condition=GO),
    )


@scenario("set_gate")
def edit_a_gate(browser):
    post(browser, "set", **TRUCK)
    post(browser, "signal", signal="go")
    yield Case(
        path="/gates/truck/set",
        body=TRUCK | {"condition": GO | {"name": "loaded"}},
        shows=("Opens when", "The approval of go is deleted."),
        is_done=lambda: truck(browser)["signals"] == ["loaded"],
        meanwhile=lambda: post(browser, "set", **TRUCK, note="ask Ben"),
        harmless=lambda: enqueue(browser),
    )


@scenario("signal_gate")
def approve_a_batch(browser):
    post(browser, "set", **TRUCK)
    yield Case(
        path="/gates/truck/signal",
        body={"signal": "go"},
        shows=("Approve go for gate truck?",),
        is_done=lambda: not truck(browser)["signals"],
        meanwhile=lambda: start_next_round(browser),
        harmless=lambda: enqueue(browser),
    )


@scenario("signal_gate")
def withdraw_an_approval(browser):
    post(browser, "set", **TRUCK)
    post(browser, "signal", signal="go")
    yield Case(
        path="/gates/truck/signal",
        body={"signal": "go", "withdraw": True},
        shows=("Withdraw go from gate truck?",),
        is_done=lambda: truck(browser)["signals"],
        meanwhile=lambda: post(browser, "signal", signal="go"),
    )


@scenario("open_gate")
def release_one_batch(browser):
    post(browser, "set", **TRUCK)
    enqueue(browser)
    yield Case(
        path="/gates/truck/open",
        body={"one_batch": True},
        shows=("open for one batch", "would release 1 job."),
        is_done=lambda: truck(browser)["state"]["batch_revision"],
        meanwhile=lambda: start_next_round(browser),
        harmless=lambda: enqueue(browser),
    )


@scenario("shut_gate")
def close_a_gate(browser):
    post(browser, "set", **TRUCK)
    post(browser, "open")
    yield Case(
        path="/gates/truck/shut",
        shows=("Close gate truck?",),
        is_done=lambda: not truck(browser)["state"]["is_open"],
        meanwhile=None,
        only_stops=True,
    )


@scenario("resume_queue")
def resume_a_queue_behind_a_closed_gate(browser):
    browser.post("/api/v1/queues/mail/pause")
    post(browser, "set", **TRUCK)
    yield Case(
        path="/queues/mail/resume",
        shows=("No job starts until gate truck opens.",),
        is_done=lambda: list(browser.get("/api/v1/queues/mail")["shut"]) == ["gate-truck"],
        meanwhile=lambda: post(browser, "open"),
    )
