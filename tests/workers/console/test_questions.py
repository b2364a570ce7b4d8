"""An action changes the jobs that its question counted, and no others."""

from coord.simulation.jobs.harness.hand_worker import HandWorker
from coord.workers import Job, State
from coord.workers.jobs.job import Attempt
from coord.workers.jobs.transitions import retry
from tests.workers.console.served import IN_BROWSER, bury

pytestmark = IN_BROWSER


def enqueue(served, count):
    return [served.do(lambda jobs: jobs.enqueue("mail", Job("send"))) for _ in range(count)]


def listed(served, state):
    return [each.id for each in served.do(lambda jobs: jobs.list("mail", state)).jobs]


def test_jobs_that_arrive_while_the_question_is_open_are_not_deleted(page, served):
    counted = enqueue(served, 3)
    page.open(f"{served.address}/jobs?queue=mail&state=ready")
    page.click("button", "Delete all that match")
    page.wait_for("dialog", "Delete 3 jobs?")
    later = enqueue(served, 5)
    served.do(lambda jobs: jobs.cancel(counted[0]))
    page.click("dialog button", "Delete 3 jobs")
    page.wait_for("#message", "Delete: 2 jobs, 1 left out")
    assert listed(served, State.READY) == later


def test_jobs_that_die_while_the_question_is_open_are_not_retried(page, served):
    counted = enqueue(served, 2)
    served.do(lambda jobs: bury(jobs, "down"))
    later = enqueue(served, 1)
    page.open(served.address)
    page.click(".need button", "Retry 2 dead")
    served.do(lambda jobs: bury(jobs, "declined"))
    page.click("dialog button", "Retry 2 dead")
    page.wait_for("#message", "done")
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
    page.confirm("button", "Run 2 retrying now")
    page.wait_for("#message", "done")
    assert listed(served, State.READY) == ids[:2]
    page.open(f"{served.address}/jobs/{ids[2]}")
    page.confirm("button", "Run now")
    page.wait_for("h1", "ready")
