"""Scenarios for jobs, error groups and durable functions."""

from functools import partial

from coord.workers import App
from coord.workers.flows.records import Kind, Record, Status
from coord.workers.jobs.job import Attempt, Job
from coord.workers.jobs.lifecycle.transitions import retry
from simulation.jobs.harness.hand_worker import HandWorker
from tests.workers.console.api.scenario import Case, scenario
from tests.workers.console.served import bury
from tests.workers.console.test_flows import suspend, waiting
from tests.workers.schedules.stopped_run import add_stopped_family

app = App()


@app.job(queue="mail")
def send(to: str, password: str = "", copies: int = 1) -> None: ...


def enqueue(browser, to="ann", **options):
    job = Job("send", {"to": to, "password": "hunter2"}, **options)
    return str(browser.call(lambda: browser.jobs.enqueue("mail", job)))


def enqueue_dead(browser, to="ann"):
    job_id = enqueue(browser, to)
    browser.call(lambda: bury(browser.jobs, "OSError: disk full"))
    return job_id


def states(browser):
    return sorted(job["state"] for job in browser.get("/api/v1/jobs")["jobs"])


def journal(browser, job_id):
    return browser.get(f"/api/v1/jobs/{job_id}/details")["journal"]


def change(browser, action, job_id):
    assert browser.post(f"/api/v1/bulk/jobs/{action}", ids=[job_id])["done"] == 1


@scenario("enqueue_job", app)
def enqueue_a_job(browser):
    yield Case(
        path="/jobs",
        body={"name": "send", "args": {"to": "ann", "password": "hunter2"}},
        shows=("Enqueue send", "ann", "(hidden)", "1 (the default)", "mail"),
        is_done=lambda: states(browser) == ["ready"],
        meanwhile=None,
    )


@scenario("enqueue_batch", app)
def enqueue_two_jobs(browser):
    yield Case(
        path="/batches",
        body={"jobs": [{"name": "send", "args": {"to": to}} for to in ("ann", "ben")]},
        shows=("2 send jobs", "queue mail"),
        is_done=lambda: states(browser) == ["ready", "ready"],
        meanwhile=None,
    )


@scenario("cancel_job")
def cancel_a_function_with_an_undo(browser):
    job_id = waiting(browser, {}, "0/@undo.refund#1", Record(Kind.UNDO, Status.PLANNED))
    yield Case(
        path=f"/jobs/{job_id}/cancel",
        shows=("These undo steps run first: refund.",),
        is_done=lambda: journal(browser, job_id)["rows"][-1]["name"] == "cancel",
        meanwhile=None,
        only_stops=True,
    )


@scenario("continue_job")
def continue_a_stopped_mailing(browser):
    job_id = browser.call(lambda: add_stopped_family(browser.jobs))
    yield Case(
        path=f"/jobs/{job_id}/continue",
        shows=("Continue 1 stopped job of campaign?", "not repeated: 2 jobs"),
        is_done=lambda: not browser.get(f"/api/v1/jobs/{job_id}")["descendants"]["stopped"],
        meanwhile=partial(browser.post, f"/api/v1/jobs/{job_id}/continue"),
    )


@scenario("cancel_jobs")
def cancel_a_mixed_selection(browser):
    ids = [enqueue_dead(browser), enqueue(browser), enqueue(browser)]
    yield Case(
        path="/bulk/jobs/cancel",
        body={"ids": ids},
        shows=("Cancel 2 jobs?", "1 job will not be cancelled"),
        is_done=lambda: states(browser) == ["cancelled", "cancelled", "dead"],
        meanwhile=None,
        only_stops=True,
    )


@scenario("retry_jobs")
def retry_a_job_that_fails_again(browser):
    job_id = enqueue_dead(browser)

    def fail_again():
        change(browser, "retry", job_id)
        browser.call(lambda: bury(browser.jobs, "OSError: disk full"))

    yield Case(
        path="/bulk/jobs/retry",
        body={"ids": [job_id, enqueue(browser, due_unix_ms=1 << 42)]},
        shows=("Retry the job send?", "disk full", "1 job will not be retried"),
        is_done=lambda: states(browser) == ["later", "ready"],
        meanwhile=fail_again,
    )


@scenario("delete_jobs")
def delete_a_dead_job(browser):
    job_id = enqueue_dead(browser)
    yield Case(
        path="/bulk/jobs/delete",
        body={"ids": [job_id]},
        shows=("dead", "deleted permanently"),
        is_done=lambda: states(browser) == [],
        meanwhile=lambda: change(browser, "retry", job_id),
    )


@scenario("delete_jobs")
def delete_only_the_matches_that_were_counted(browser):
    for to in ("ann", "ann", "ben"):
        enqueue_dead(browser, to)
    yield Case(
        path="/bulk/jobs/delete",
        body={"match": {"search": "to = ann", "name": "send "}},
        shows=("Delete 2 jobs?", "“to = ann”", "all queues"),
        is_done=lambda: states(browser) == ["dead", "dead"],
        meanwhile=None,
        harmless=lambda: enqueue_dead(browser),
    )


def wake_case(browser, job_id, **request):
    return Case(
        **request,
        shows=("later", "ready"),
        is_done=lambda: states(browser) == ["ready"],
        meanwhile=lambda: change(browser, "cancel", job_id),
    )


@scenario("wake_jobs")
def wake_a_selection(browser):
    job_id = enqueue(browser, due_unix_ms=1 << 42)
    yield wake_case(browser, job_id, path="/bulk/jobs/wake", body={"ids": [job_id]})


@scenario("wake_job")
def wake_a_job(browser):
    job_id = enqueue(browser, due_unix_ms=1 << 42)
    yield wake_case(browser, job_id, path=f"/jobs/{job_id}/wake")


def group_case(browser, verb, fail, states_after):
    fail()
    fail()
    (group,) = browser.get("/api/v1/errors")["groups"]
    return Case(
        path=f"/errors/{group['id']}/{verb}",
        shows=("2 send jobs",),
        is_done=lambda: states(browser) == states_after,
        meanwhile=None,
        harmless=fail,
    )


@scenario("retry_group")
def retry_a_group(browser):
    yield group_case(browser, "retry", partial(enqueue_dead, browser), ["dead", "ready", "ready"])


@scenario("discard_group")
def discard_a_group(browser):
    yield group_case(browser, "discard", partial(enqueue_dead, browser), ["dead"])


def enqueue_retrying(browser):
    async def fail():
        jobs = browser.jobs
        await jobs.enqueue("mail", Job("send"))
        async with jobs.client.session() as session:
            worker = HandWorker(jobs.client, session.lease, jobs.places, name="hand")
            (held,) = await worker.take("mail")
            failure = Attempt(1, "OSError: disk full", ended_unix_ms=1)
            token = held.kv.create_revision
            txn = retry(jobs.places, held.id, held.job, "hand", token, failure, 1 << 42)
            assert (await jobs.client.txn(txn.compare, txn.ops)).succeeded
            return held.id

    return browser.call(fail)


@scenario("wake_group")
def wake_a_group(browser):
    fail = partial(enqueue_retrying, browser)
    yield group_case(browser, "wake", fail, ["later", "ready", "ready"])


@scenario("end_retries_group")
def end_the_retries_of_a_group(browser):
    fail = partial(enqueue_retrying, browser)
    yield group_case(browser, "end-retries", fail, ["later", "ready", "ready"])


@scenario("end_retries_jobs")
def end_the_retries_of_a_selection(browser):
    job_id = enqueue_retrying(browser)
    yield Case(
        path="/bulk/jobs/end-retries",
        body={"ids": [job_id]},
        shows=("End the retries of the job send?", "last attempt"),
        is_done=lambda: states(browser) == ["ready"],
        meanwhile=lambda: change(browser, "cancel", job_id),
    )


@scenario("signal_job")
def answer_a_wait_that_a_colleague_answers(browser):
    job_id = waiting(browser, {}, "0/@wait.approved#1", Record(Kind.SIGNAL, Status.WAITING))
    path = f"/jobs/{job_id}/signals"
    yield Case(
        path=path,
        body={"name": "approved", "value": True, "wait": "0/@wait.approved#1"},
        shows=("yes (true)", "@wait.approved#1"),
        is_done=lambda: journal(browser, job_id)["signal_waits"][0]["is_answered"],
        meanwhile=lambda: browser.post(f"/api/v1{path}", name="approved", value=False),
        harmless=lambda: browser.post(f"/api/v1{path}", name="other"),
    )


@scenario("answer_step")
def answer_a_step(browser):
    job_id = waiting(browser, {}, "0/pay#1", Record(Kind.STEP, Status.WAITING, 1))
    path = f"/jobs/{job_id}/answer"
    yield Case(
        path=path,
        body={"step": "pay", "value": "paid"},
        shows=("pay#1", "the text “paid”"),
        is_done=lambda: journal(browser, job_id)["rows"][0]["value"] == "paid",
        meanwhile=lambda: browser.post(f"/api/v1{path}", step="pay", value="refused"),
    )


@scenario("redo_step")
def redo_a_step(browser):
    job_id = waiting(browser, {}, "0/pay#1", Record(Kind.STEP, Status.WAITING, 1))
    yield Case(
        path=f"/jobs/{job_id}/redo",
        body={"step": "pay"},
        shows=("pay#1", "runs again"),
        is_done=lambda: journal(browser, job_id)["records"] == 0,
        meanwhile=lambda: browser.post(f"/api/v1/jobs/{job_id}/answer", step="pay", value=1),
    )


@scenario("resolve_job")
def resolve_a_suspension(browser):
    path = f"/jobs/{browser.call(partial(suspend, browser.jobs, 'a step was added'))}/resolve"
    yield Case(
        path=path,
        body={"choice": "new"},
        shows=("a step was added", "runs with the new code"),
        is_done=lambda: states(browser) == ["ready"],
        meanwhile=lambda: browser.post(f"/api/v1{path}", choice="new"),
    )


@scenario("resolve_all")
def resolve_only_the_suspensions_that_were_counted(browser):
    def add(cause="added", queue="default"):
        return browser.call(partial(suspend, browser.jobs, cause, queue))

    job_id, _, _ = add(), add(queue="mail"), add("gone")
    yield Case(
        path=f"/jobs/{job_id}/resolve/all",
        body={"choice": "new"},
        shows=("for 2 jobs", "1 order job in queue mail"),
        is_done=lambda: states(browser) == ["later", "later", "ready", "ready"],
        meanwhile=None,
        harmless=add,
    )
