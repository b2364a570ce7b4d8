"""A declaration that cannot apply is reported."""

import re
from dataclasses import dataclass

import pytest

from coord.workers import App, BadArguments, Gate, Kit, LifecycleEvent, Limit, Signal

ONE = Limit(concurrency=1)


@dataclass
class Order:
    customer: str


def on_failure(event: LifecycleEvent) -> None: ...


def shop(**settings):
    app = App(**settings)

    @app.job(queue="mail", limits=["c.{order[customer]}"])
    def send(order: Order) -> None: ...

    return app


@pytest.mark.parametrize("name", ["c.{customer}", "c.{order[customer]}", "c.{id:04}", "c-{id}"])
def test_a_template_as_the_name_of_a_rule_warns_in_its_line(name):
    app = App()

    @app.job(limits=[name])
    def send(customer: str, order: Order, id: int) -> None: ...

    with pytest.warns(UserWarning, match=r"not a template.*\.\*'") as warned:
        app.declare_limit(name, ONE)
    assert warned[0].filename == __file__


@pytest.mark.filterwarnings("error")
def test_braces_that_may_be_part_of_a_value_are_only_logged(caplog):
    app = shop()
    app.declare_limit("c./users/{id}", Limit(rate=1, period="1h"))
    assert "{id} is plain text here" in caplog.text
    with Kit(app) as kit:
        handles = [app.job_type("send").enqueue(Order("/users/{id}")) for _ in range(2)]
        kit.run()
        assert [handle.status().state.label for handle in handles] == ["done", "parked"]


@pytest.mark.parametrize(
    ("declare", "advice"),
    [
        (lambda app: app.declare_limit("c", ONE), "name it 'c.*'"),
        (lambda app: app.declare_limit("mail", ONE), "name it 'queue.mail'"),
        (lambda app: app.declare_limit("send", ONE), "limits=['send']"),
        (lambda app: app.declare_limit("queue.mial", ONE), "did you mean 'mail'"),
        (lambda app: app.declare_gate(Gate("g", Signal("go"), "mails")), "did you mean 'mail'"),
        (lambda app: app.on_event("job.*", only="sned")(on_failure), "did you mean 'send'"),
        (lambda app: app.on_event("job.*", only="send,sync")(on_failure), "a list of names"),
    ],
)
def test_a_name_that_matches_nothing_is_logged(declare, advice, caplog):
    declare(app := shop())
    with Kit(app):
        assert advice in caplog.text


def test_queues_for_an_unknown_function_are_reported():
    (warning,) = shop(bind_queues={"sned": ["bulk"]})._find_unmatched_names()
    assert "'sned', which is not a job function" in warning


def test_names_that_match_or_may_be_used_elsewhere_are_not_reported():
    app = shop(bind_queues={"send": ["mail*"]})
    for name in ("c.*", "c.acme", "queue.mail", "queue.mail2", "queue.reports", "gpu"):
        app.declare_limit(name, ONE)
    app.declare_gate(Gate("without-queue", Signal("go")))
    app.periodic("1h", app.job_type("send").call(Order("acme")), name="sends")
    app.on_event("*", only=["s*", "sends", "from-the-console"])(on_failure)
    assert list(app._find_unmatched_names()) == []


def test_an_attribute_in_a_template_is_rejected_with_the_form_that_works():
    send = (app := shop()).job_type("send")
    with Kit(app):
        with pytest.raises(BadArguments, match=re.escape("write 'c.eu.{order[customer]:.3}'")):
            send.options(limits=["c.eu.{order.customer:.3}"]).enqueue(Order("acme"))
        assert send.enqueue(Order("acme")).status().job.limits == ("c.acme",)
