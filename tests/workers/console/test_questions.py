"""An action changes what its question showed, and nothing else."""

from coord.workers import Cron, Job, Schedule, ScheduleStore, Signal, State
from coord.workers.gates import Gate, GateStore
from coord.workers.jobs.job import Attempt
from coord.workers.jobs.lifecycle.transitions import retry
from simulation.jobs.harness.hand_worker import HandWorker
from tests.dates import far_cron
from tests.workers.console.served import IN_BROWSER, bury

pytestmark = IN_BROWSER


def enqueue(served, count):
    return [served.do(lambda jobs: jobs.enqueue("mail", Job("send"))) for _ in range(count)]


def listed(served, state):
    return [each.id for each in served.do(lambda jobs: jobs.list("mail", state)).jobs]


def test_jobs_that_arrive_during_the_confirmation_are_not_deleted(page, served):
    counted = enqueue(served, 3)
    page.open(f"{served.address}/jobs?queue=mail&state=ready")
    page.click("button", "Delete all that match")
    page.wait_for("dialog", "Delete 3 jobs?")
    page.wait_for("dialog", "A waiting job never runs")
    later = enqueue(served, 5)
    served.do(lambda jobs: jobs.cancel(counted[0]))
    page.click("dialog button", "Delete")
    page.wait_for("#message", "Delete: 2 jobs, 1 skipped")
    assert listed(served, State.READY) == later


def test_jobs_that_die_during_the_confirmation_are_not_retried(page, served):
    counted = enqueue(served, 2)
    served.do(lambda jobs: bury(jobs, "down"))
    later = enqueue(served, 1)
    page.open(served.address)
    page.click(".need button", "Retry 2 dead")
    page.wait_for("dialog", "mail")
    served.do(lambda jobs: bury(jobs, "declined"))
    page.click("dialog button", "Retry 2 dead")
    page.wait_for("#message", "Retry: 2 jobs")
    assert (listed(served, State.READY), listed(served, State.DEAD)) == (counted, later)


def test_waiting_retries_run_now_alone_or_by_their_kind(page, served):
    async def fail(jobs):
        async with jobs.client.session() as session:
            worker = HandWorker(jobs.client, session.lease, jobs.places, "w")
            for held, status in zip(await worker.take("mail"), (503, 503, 402), strict=True):
                failed = Attempt(1, f"OSError: HTTP Error {status}")
                move = retry(
                    jobs.places, held.id, held.job, "w", held.kv.create_revision, failed, 1 << 42
                )
                assert (await jobs.client.txn(move.compare, move.ops)).succeeded

    ids = enqueue(served, 3)
    served.do(fail)
    page.open(f"{served.address}/errors")
    page.confirm("button", "Run 2 retrying jobs now")
    page.wait_for("#message", "Run now: 2 jobs")
    assert listed(served, State.READY) == ids[:2]
    page.open(f"{served.address}/jobs/{ids[2]}")
    page.confirm("button", "Run now")
    page.wait_for("h1", "ready")


def test_a_dialog_closes_when_the_page_changes(page, served):
    first, second = enqueue(served, 2)
    page.open(f"{served.address}/jobs/{first}")
    page.wait_for("code", first)
    page.run_with_module("main.js", "module.go(arguments[0])", f"/jobs/{second}")
    page.wait_for("code", second)
    page.click("button", "Cancel")
    page.wait_for("dialog", "Cancel the job send?")
    page.run("history.back()")
    page.wait_for("code", first)
    assert not page.shows("dialog")


def schedules(served, work):
    return served.do(lambda jobs: work(ScheduleStore(jobs.client, jobs.places)))


def test_an_edit_during_the_confirmation_is_not_undone_resumed_or_run(page, served):
    def edit(to):
        schedule = Schedule("push", Job("send", {"to": to}), Cron(far_cron()), "mail", paused=True)
        schedules(served, lambda store: store.set(schedule))

    edit("staff")
    edit("all")
    page.open(f"{served.address}/schedules/push")
    questions = {
        "Undo the last edit": "staff", "Restore version 1": "staff",
        "Run now": "Run schedule push now?",
        "Resume": "Resume schedule push?",
    }  # fmt: skip
    for number, (label, question) in enumerate(questions.items(), 3):
        page.click("button", label)
        page.wait_for("dialog", question)
        edit(label)
        page.wait_for(".history", f"{number}. edited")
        page.click("dialog button", label)
        page.wait_for("dialog:not([aria-busy])", "Something has changed")
        page.click("dialog button", "Go back")
    history = schedules(served, lambda store: store.history("push"))
    assert ({each.edit.what for each in history}, listed(served, State.READY)) == ({"set"}, [])


def test_a_dead_job_retried_during_the_confirmation_is_not_deleted(page, served):
    (job,) = enqueue(served, 1)
    served.do(lambda jobs: bury(jobs, "down"))
    page.open(f"{served.address}/jobs/{job}")
    page.click("button", "Delete")
    page.wait_for("dialog", "deleted permanently")
    served.do(lambda jobs: jobs.replay(job))
    page.click("dialog button", "Delete")
    page.wait_for("dialog", "A waiting job never runs")
    assert listed(served, State.READY) == [job]


def test_an_approval_does_not_pass_to_the_next_batch(page, served):
    def gates(method, argument):
        return served.do(
            lambda jobs: getattr(GateStore(jobs.client, jobs.places), method)(argument)
        )

    gates("set", Gate("truck", Signal("go"), "mail"))
    for path, label in (("", "Approve go"), ("gates", "Approve go"), ("gates", "Open gate")):
        page.open(f"{served.address}/{path}")
        page.click("button", label)
        page.wait_for("dialog")
        gates("open", "truck")
        gates("shut", "truck")
        page.click("dialog button", label)
        page.wait_for("dialog:not([aria-busy])", "Something has changed")
    assert list(gates("explain", "truck").signals) == ["go"]


def test_a_new_gate_replaces_none_and_an_edit_keeps_a_hidden_note(browser):
    gate = {"condition": {"type": "signal", "name": "go"}, "note": "ftp://ann:s3same@host"}
    shown = gate | {"note": browser.post("/api/v1/gates/g/set", **gate, is_new=True)["note"]}
    assert "already" in browser.post("/api/v1/gates/g/set", 409, **gate, is_new=True)["error"]
    browser.post("/api/v1/gates/g/set", **shown, queue="mail")
    stored = browser.call(lambda: browser.sessions.anonymous.gates.explain("g")).gate
    assert (shown["note"], stored.note) == ("ftp://ann:(hidden)@host", gate["note"])


def test_only_the_backfill_that_was_shown_is_started_or_cancelled(browser):
    path = "/api/v1/schedules/s"
    settings = {"job": "send", "cron": far_cron()}
    revision = browser.post("/api/v1/schedules", name="s", settings=settings)["revision"]
    browser.post(f"{path}/backfill", 409, first="2024-01-01", revision=revision - 1)
    browser.post(f"{path}/backfill", first="2024-01-01", revision=revision)
    assert "another" in browser.post(f"{path}/backfill/cancel", 409, period=[1, 2])["error"]
    assert browser.get(f"{path}/runs")["backfill"]
