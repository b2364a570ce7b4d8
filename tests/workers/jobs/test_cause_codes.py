"""Stored codes decide what a cause means, and a user's text is never mistaken for one."""

import json
from pathlib import Path

import msgspec
import pytest

from coord.workers import App, Context, Job, Kit, NoRetry, State, Unique
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.cause_codes import OTHER, code_of
from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL, level_of
from coord.workers.jobs.job import Attempt, decode_outcome, encode_outcome
from coord.workers.older.codes import code_of_old_text
from coord.workers.worker_registry import CurrentJob

GOLDEN = json.loads((Path(__file__).parents[2] / "golden/cause-codes-4.json").read_text())
OLD_TEXTS = GOLDEN["texts of 0.7.0"]


def test_a_stored_code_wins_over_the_text():
    value = msgspec.json.encode(GOLDEN["outcome"])
    outcome = decode_outcome(value)
    assert code_of(outcome) == cause_codes.PIPELINE_STOPPED
    assert [code_of(run) for run in outcome.history] == [cause_codes.WORKER_LOST, OTHER] * 2
    assert encode_outcome(outcome) == value
    assert level_of(outcome) == OLDEST_LEVEL
    assert "cause_code" not in str(dict(outcome))
    current = msgspec.convert(GOLDEN["current job"], CurrentJob)
    assert current.progress_code == cause_codes.WAITING_FOR_JOB


@pytest.mark.parametrize(("code", "text"), OLD_TEXTS.items())
def test_the_texts_of_earlier_releases_are_recognised(code, text):
    assert code_of(Attempt(1, text)) == code


@pytest.mark.parametrize(("reason", "code", "stored"), GOLDEN["cancel requests"])
def test_the_stored_form_of_a_cancel_request(reason, code, stored):
    assert cause_codes.encode_cancel_request(reason, code) == stored
    assert cause_codes.decode_cancel_request(stored) == (reason if code == OTHER else stored, code)


@pytest.mark.parametrize("text", OLD_TEXTS.values())
def test_a_users_text_is_not_mistaken_for_a_state(text):
    app = App()
    shown = []

    @app.job
    def fail(ctx: Context, cancels_itself: bool = False) -> None:
        if cancels_itself:
            app.handle(ctx.id).cancel(text)
            shown.append(app.handle(ctx.id).status().cancel_reason)
        raise NoRetry(text)

    with Kit(app):
        waiting = fail.enqueue()
        waiting.cancel(text)
        handles = [waiting, fail.enqueue(cancels_itself=True), fail.enqueue()]
        outcomes = [handle.wait() for handle in handles]
        records = [*outcomes, *handles[-1].status().job.history]
    assert [outcome.state for outcome in outcomes] == [State.CANCELLED, State.CANCELLED, State.DEAD]
    assert [(record.cause, code_of(record)) for record in records] == [(text, OTHER)] * 4
    assert shown == [text]


def test_only_special_outcomes_store_a_code():
    app = App()

    @app.job(unique=Unique(key="one", policy="replace"), max_attempts=1)
    def invert(number: int) -> float:
        return 1 / number

    with Kit(app):
        replaced = invert.enqueue(1)
        for number in (2, 0):
            assert b'"cause_code"' not in encode_outcome(invert.enqueue(number).wait())
        assert replaced.wait().cause_code == cause_codes.REPLACED
        for arguments in ({"number": "one"}, {"other": 1}):
            outcome = app.handle(app.jobs.enqueue("default", Job("invert", arguments))).wait()
            assert outcome.cause_code == cause_codes.BAD_ARGUMENTS
            assert code_of_old_text(outcome.cause) == cause_codes.BAD_ARGUMENTS
