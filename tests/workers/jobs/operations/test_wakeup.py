"""Jobs that snooze keep their log and progress, count their attempts anew, and can be woken."""

from coord.protocol.model import KeyValue
from coord.workers import App, Backoff, Context, Kit, Snooze, State
from coord.workers.child_protocol import Snoozed
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.lifecycle.transitions import DueKind, due_put
from coord.workers.worker.held_job import HeldJob

SECOND = Backoff(base_ms=1_000, factor=1.0, jitter=0.0)


def test_failures_between_snoozes_or_checkpoints_do_not_add_up() -> None:
    app, runs = App(), list[int]()

    @app.job(max_attempts=2, backoff=SECOND)
    def poll(ctx: Context) -> None:
        runs.append(ctx.attempt)
        if len(runs) < 7:
            raise ConnectionError if len(runs) % 2 else Snooze(after=1)

    @app.job(max_attempts=2, backoff=SECOND)
    def export(ctx: Context) -> None:
        ctx.checkpoint(min((ctx.position or 0) + 1, 5))
        raise ConnectionError

    with Kit(app) as kit:
        polling, exporting = poll.enqueue(), export.enqueue()
        kit.advance(seconds=10)
        assert (polling.result(), runs) == (None, [1, 2, 1, 2, 1, 2, 1])
        dead = exporting.status()
        assert (dead.state, dead.job and dead.job.position) == (State.DEAD, "5")


def test_a_wake_up_is_not_lost_on_a_running_job_and_leaves_no_entry() -> None:
    app, runs = App(), list[int]()

    @app.job
    def poll(ctx: Context) -> None:
        runs.append(ctx.attempt)
        ctx.progress(len(runs), 9, "asked")
        if len(runs) == 1:
            assert app.jobs.wake(handle.id) is State.RUNNING
        if len(runs) < 4:
            raise Snooze(after=86_400)

    with Kit(app) as kit:
        handle = poll.enqueue()
        kit.run()
        progress = handle.progress()
        assert progress is not None
        assert (progress.done, progress.total, progress.message) == (2, 9, "asked")
        assert app.jobs.wake(handle.id) is State.READY
        kit.run()
        kit.client.txn(success=[due_put(app.places, 0, handle.id, DueKind.RUN)])
        assert (handle.result(), len(runs)) == (None, 4)
        assert kit.client.get(app.places.due, prefix=True).kvs == ()


def test_the_logs_of_snoozed_runs_share_one_entry() -> None:
    held = HeldJob(JobId("q", "5" + "0" * 20), KeyValue(b"k", b"", 1, 1, 1), Job("poll"), 1)
    for log in ("first\n", "", "second\n"):
        held.record_output(Snoozed(1, 0, 0, log), "w", 5)
    assert [(each.cause, each.log) for each in held.job.history] == [("", "first\nsecond\n")]
