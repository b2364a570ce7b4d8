"""Encryption hides errors, checkpoints and progress, and the application still reads them."""

from datetime import timedelta

import pytest

from coord.protocol.model import KeyValue
from coord.workers import (
    App,
    Cancelled,
    Context,
    Encryption,
    Flow,
    JobFailed,
    JobOutcome,
    Kit,
    NoRetry,
    Snooze,
    State,
)
from coord.workers.child_protocol import SNOOZE_LOG_CHARS_MAX, Snoozed
from coord.workers.codecs.chain import OUTPUT, Codecs
from coord.workers.functions.handle import result_of
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.lifecycle.error_kinds import kind_of
from coord.workers.worker.held_job import HeldJob

KEYS = {1: bytes(32)}
app = App(codecs=[Encryption(KEYS)])


@app.job(max_attempts=1)
def charge(card: str, status: int = 0) -> None:
    if status:
        raise ValueError(f"status {status} for {card!r}")
    if card.isupper():
        raise NoRetry(card)
    int(card)


@app.job
def scan(ctx: Context, card: str) -> object:
    if ctx.position is None:
        ctx.checkpoint({"after": card})
        ctx.progress(1, 2, card)
        raise Snooze(after=timedelta(minutes=1))
    return ctx.position


@app.job
def check_out(flow: Flow, card: str) -> str:
    try:
        charge.enqueue(card, 402).result()
    except JobFailed as error:
        return str(error)
    return "paid"


reasons = []


@app.job
def wait_for_payment(flow: Flow) -> None:
    try:
        flow.sleep("1h")
    except Cancelled as error:
        reasons.append(str(error))
        raise


def stored(kit):
    return b"".join(kv.key + kv.value for kv in kit.client.get("coord/", prefix=True).kvs)


def test_errors_group_by_statement_class_and_code_without_showing_their_text():
    calls = [("secret a", 0), ("secret b", 0), ("secret", 503), ("secret", 404), ("SECRET", 0)]
    with Kit(app) as kit:
        handles = [charge.enqueue(*call) for call in calls]
        for handle, (card, _) in zip(handles, calls, strict=True):
            with pytest.raises(JobFailed, match=card) as failed:
                handle.result()
            assert "hidden statement" not in str(failed.value)
        assert b"secret" not in stored(kit).lower()
        jobs = [handle.status().job for handle in handles]
    kinds = [kind_of(job) for job in jobs]
    assert kinds[0] == kinds[1]
    assert len(set(kinds)) == 4
    assert kinds[0].origin.startswith("test_output.py, in charge")
    assert headline(jobs[-1].history[-1].cause) == "NoRetry: encrypted (key 1)"


def test_a_checkpoint_and_a_progress_message_are_hidden():
    with Kit(app) as kit:
        handle = scan.enqueue("secret")
        kit.run()
        assert b"secret" not in stored(kit)
        assert handle.progress().message == "secret"
        kit.advance(minutes=2)
        assert handle.result() == {"after": "secret"}


def test_a_checkpoint_changes_only_with_its_position_and_may_be_plain():
    codecs = Codecs([Encryption(KEYS)])
    first = codecs.encode_checkpoint("f", "1", "")
    assert codecs.encode_checkpoint("f", "1", first) == first
    assert codecs.decode_checkpoint("f", codecs.encode_checkpoint("f", "2", first)) == "2"
    assert codecs.decode_checkpoint("f", '"of 0.11.0"') == '"of 0.11.0"'


def test_the_reason_of_a_cancellation_is_hidden_and_the_application_reads_it():
    with Kit(app) as kit:
        handle = charge.options(delay="1h").enqueue("1")
        handle.cancel("secret reason")
        assert b"secret" not in stored(kit)
        with pytest.raises(JobFailed, match="secret reason"):
            handle.result()


@pytest.mark.parametrize("repeats", [1, 200, 2_000])
def test_a_durable_function_reads_the_error_of_its_child(repeats):
    with Kit(app) as kit:
        assert "ValueError: status 402" in check_out.enqueue("secret " * repeats).result()
        assert b"secret" not in stored(kit)


def test_a_durable_function_reads_the_reason_of_its_cancellation():
    reasons.clear()
    with Kit(app) as kit:
        handle = wait_for_payment.enqueue()
        kit.run()
        handle.cancel("secret")
        kit.run()
        assert reasons == ["secret"]
        assert b"secret" not in stored(kit)


def test_the_error_of_a_failed_job_has_the_causes_and_logs_of_its_attempts():
    with Kit(app) as kit:
        handle = charge.options(max_attempts=2).enqueue("secret", 503)
        kit.advance(minutes=1)
        with pytest.raises(JobFailed) as failed:
            handle.result()
    assert "status 503" in failed.value.ending.history[0].cause
    codecs = app.codecs
    outcome = JobOutcome(State.DEAD, "charge", log=codecs.encode("charge", OUTPUT, "printed"))
    with pytest.raises(JobFailed) as failed:
        result_of(handle.id, outcome, None, codecs)
    assert failed.value.ending.log == "printed"


@pytest.mark.parametrize("chars", [100, 1_700, SNOOZE_LOG_CHARS_MAX])
def test_the_log_of_a_job_that_keeps_snoozing_stays_readable_and_bounded(chars):
    held = HeldJob(JobId("q", "1"), KeyValue(b"k", b"", 1, 1, 1), Job("scan"), 1)
    for _ in range(100):
        log = app.codecs.encode("scan", OUTPUT, "." * chars)
        held.record_output(Snoozed(1, 0, 0, log), "worker", 0)
    (run,) = held.job.history
    assert set(app.codecs.decode_output("scan", run.log)) == {"."}
    assert len(run.log) <= SNOOZE_LOG_CHARS_MAX + len(log)
