"""`App(strict=True)` turns on all protections, and the doctor names those that are off."""

from typing import Any

import pytest

from coord.auth.records import RoleRecipe
from coord.client.auth import RoleInfo
from coord.errors import Misuse
from coord.workers import App, Compression, Encryption, Job, JobFailed
from coord.workers.doctor.protection_findings import protection_findings
from coord.workers.doctor.role_findings import RoleFacts
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.fleet.functions import KnownFunctions
from coord.workers.outbox.restrictions import refusal
from coord.workers.roles.renewal import renewal
from coord.workers.testing.kit import Kit

KEY = Encryption({1: b"k" * 32})
WEB = renewal(RoleInfo("web", ()), (), RoleRecipe("enqueuer", b"coord/", ("mail",)))
EXPOSED = RoleFacts(roles=[WEB], needs_log_ins=True)


def shop(**settings: Any) -> App:
    app = App(**settings)

    @app.job(name="refund", queue="pay", max_attempts=1)
    def refund(card: str = "") -> str:
        return card

    return app


def named(app: App, roles: RoleFacts, *, has_outbox: bool) -> list[str]:
    runnable = app._find("refund")
    assert runnable is not None
    published = [KnownFunctions(functions={"refund": runnable.parameters})]
    found = protection_findings(published, roles, app.places, {}, has_outbox=has_outbox)
    return [each.about.removeprefix("protection ") for each in found]


def test_a_function_runs_only_from_its_queue() -> None:
    app = shop(strict=True)
    with Kit(app):
        stray = app.handle(app.jobs.enqueue("mail", Job("refund")))
        with pytest.raises(JobFailed, match="is not allowed to run from the queue mail"):
            stray.result()


def test_an_encryption_is_required_and_covers_the_output() -> None:
    app = shop(strict=True, codecs=[Compression(), KEY])
    with Kit(app):
        assert app.job_type("refund").enqueue("4111").result() == "4111"
        with pytest.raises(JobFailed):
            app.handle(app.jobs.enqueue("pay", Job("refund", {"card": "plain"}))).result()
    assert app.codecs is not None
    assert app.codecs.covers_output
    assert KEY.required is None, "others may share the codec"


def test_other_codecs_are_not_required() -> None:
    app = shop(strict=True, codecs=[Compression()])
    with Kit(app):
        assert app.job_type("refund").enqueue("4111").result() == "4111"


@pytest.mark.parametrize(
    ("settings", "reached"),
    [
        ({}, ["pay", "pay.eu", "mail"]),
        ({"strict": True}, ["pay"]),
        ({"strict": True, "bind_queues": {"refund": ["pay.*"]}}, ["pay", "pay.eu"]),
        ({"strict": True, "outbox_queues": ["mail"]}, ["mail"]),
    ],
)
def test_an_outbox_reaches_the_queues_of_the_functions(settings, reached) -> None:
    app = shop(**settings)
    queues = ("pay", "pay.eu", "mail")
    assert [q for q in queues if not refusal(app, "0" * 32, NewJob(q, Job("f")))] == reached


def test_a_text_from_the_environment_is_not_taken_for_true() -> None:
    with pytest.raises(Misuse, match="True or False"):
        App(strict="false")  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("settings", "roles", "has_outbox", "off"),
    [
        ({}, RoleFacts(), True, []),
        ({}, RoleFacts(needs_log_ins=True), True, ["outbox_queues"]),
        ({}, EXPOSED, False, ["queues of role web"]),
        ({"codecs": [KEY]}, RoleFacts(), False, ["required"]),
        ({"codecs": [KEY], "strict": True}, EXPOSED, True, []),
        (
            {"strict": True, "bind_queues": False},
            EXPOSED,
            True,
            ["bind_queues", "queues of role web"],
        ),
    ],
)
def test_the_doctor_names_what_is_off_where_it_matters(settings, roles, has_outbox, off) -> None:
    assert named(shop(**settings), roles, has_outbox=has_outbox) == off
