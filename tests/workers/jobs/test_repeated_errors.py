"""A job stores the traceback of an error once, however often the error repeats."""

import pytest

from coord.workers import App, Context, Encryption, JobFailed, Kit, State
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.job import Attempt, Job, without_tracebacks


def call_provider(attempt, depth=20):
    if depth:
        call_provider(attempt, depth - 1)
    try:
        raise OSError(111, "refused")
    except OSError as error:
        raise ConnectionError(f"no answer to request {attempt}\nsecond line") from error


def causes(attempts):
    return ["traceback" if "Traceback" in attempt.cause else attempt.cause for attempt in attempts]


def headlines(*numbers):
    return [f"ConnectionError: no answer to request {number}" for number in numbers]


def test_only_the_last_attempt_with_an_error_keeps_its_traceback():
    app = App()

    @app.job(max_attempts=6)
    def push(ctx: Context) -> None:
        if ctx.attempt == 2:
            raise ConnectionError("from another line")
        call_provider(ctx.attempt)

    with Kit(app, check_failures=False) as kit:
        handle = push.enqueue()
        kit.advance(seconds=8)
        first, third = headlines(1, 3)
        assert causes(handle.status().job.history) == [first, "traceback", third, "traceback"]
        kit.advance(minutes=1)
        status = handle.status()
    assert status.state is State.DEAD
    assert causes(status.ending.history) == [first, "traceback", *headlines(3, 4, 5)]
    assert causes(status.job.history) == [*causes(status.ending.history), "traceback"]
    assert "[Errno 111] refused" in status.ending.cause


def test_a_success_keeps_only_headlines():
    app = App()

    @app.job
    def push(ctx: Context) -> None:
        if ctx.attempt < 3:
            call_provider(ctx.attempt)

    with Kit(app) as kit:
        handle = push.enqueue()
        kit.advance(minutes=1)
        outcome = handle.status().ending
    assert outcome.state is State.DONE
    assert causes(outcome.history) == headlines(1, 2)


def test_an_encrypted_error_is_shortened_too_and_stays_secret():
    app = App(codecs=[Encryption({1: bytes(32)})])

    @app.job(max_attempts=4)
    def push(ctx: Context, failures: int) -> None:
        if ctx.attempt <= failures:
            call_provider("secret")

    with Kit(app, check_failures=False) as kit:
        done, dead = push.enqueue(3), push.enqueue(4)
        kit.advance(minutes=1)
        stored = b"".join(kv.value for kv in kit.client.get("coord/", prefix=True).kvs)
        assert len(done.status().kv.value) < 2000
        with pytest.raises(JobFailed) as failed:
            dead.result()
    assert b"secret" not in stored
    assert causes(failed.value.ending.history) == headlines("secret") * 3
    assert "Traceback" in failed.value.ending.cause


def test_the_whole_tracebacks_of_an_older_release_are_shortened_by_the_next_failure():
    cause = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\nOSError: at {}'
    old = Job("f", history=tuple(Attempt(n, cause.format(n), log="log") for n in range(1, 11)))
    history = old.with_attempt(Attempt(11, cause.format(11))).history
    assert causes(history) == [*(f"OSError: at {n}" for n in range(2, 11)), "traceback"]
    assert {attempt.log for attempt in history[:-1]} == {"log"}


def test_a_headline_keeps_the_code_of_its_cause():
    traceback = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\n'
    history = (Attempt(1, f"{traceback}its worker was lost"), Attempt(2, "bad arguments: x\ny"))
    codes = list(map(cause_codes.code_of, without_tracebacks(history)))
    assert codes == [cause_codes.OTHER, cause_codes.BAD_ARGUMENTS]
