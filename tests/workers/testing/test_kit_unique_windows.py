"""A unique window keeps its first outcome, and only a job that never started frees it."""

import pytest

from coord.client import ops
from coord.testing.local import in_loop
from coord.workers import App, Job, JobFailed, JobStore, Kit, NoRetry, State, Unique, UnknownJob
from coord.workers.jobs.calls.new_job import WhenTaken

app = App()


@app.job(unique=Unique(key="{event}", policy="keep", window="3d"))
def book(event: str, amount: int = 1) -> int:
    if event == "declined":
        raise NoRetry("declined")
    if event == "unanswered":
        raise TimeoutError
    return amount


@pytest.mark.parametrize("result_ttl", ["1d", "1h"])
def test_a_repeated_request_gets_the_first_result_as_a_duplicate(result_ttl):
    with Kit(app) as kit:
        first = book.options(result_ttl=result_ttl).enqueue("paid", 5)
        assert (first.result(), first.is_duplicate) == (5, False)
        kit.advance(hours=71)
        repeated = book.enqueue("paid", 9)
        assert (repeated.id, repeated.result(), repeated.is_duplicate) == (first.id, 5, True)
        assert app.handle(repeated.id).is_duplicate is None
        kit.advance(days=2)
        with pytest.raises(UnknownJob):
            first.status()
        assert book.enqueue("paid", 9).result() == 9


def test_a_batch_shows_which_calls_are_duplicates():
    with Kit(app):
        book.enqueue("a")
        handles = app.enqueue_many(map(book.call, "abb"))
        assert [handle.is_duplicate for handle in handles] == [True, False, True]


def test_a_job_without_a_stored_result_keeps_none_for_its_window():
    with Kit(app) as kit:
        first = book.options(result_ttl=0).enqueue("paid")
        kit.run()
        assert app.jobs.find(first.id) is None
        assert book.enqueue("paid").is_duplicate


@pytest.mark.parametrize("expires", [True, False])
def test_a_job_that_never_started_frees_its_window(expires):
    with Kit(app) as kit:
        app.jobs.pause("default")
        first = book.options(expires_after="1m").enqueue("paid", 5)
        kit.advance(minutes=2) if expires else first.cancel()
        app.jobs.resume("default")
        kit.advance(days=1)
        assert book.enqueue("paid", 9).result() == 9
        kit.advance(hours=60)  # the end of the first window does not free the second
        assert book.enqueue("paid").is_duplicate


def test_a_job_that_has_started_keeps_its_window_whatever_its_outcome():
    with Kit(app, check_failures=False) as kit:
        book.enqueue("declined")
        retrying = book.enqueue("unanswered")
        kit.advance(seconds=1)
        assert retrying.cancel() is State.CANCELLED
        kit.advance(days=2)
        for event, cause in ("declined", "declined"), ("unanswered", "cancelled"):
            with pytest.raises(JobFailed, match=cause):
                book.enqueue(event).result()


@in_loop
async def test_a_job_that_a_lost_worker_may_have_started_keeps_its_window(cluster):
    store = JobStore(client := cluster.client())
    job = Job("book", unique="key", unique_until_unix_ms=2**45)
    job_id = await store.enqueue("default", job)
    queue = store.places.queue("default")
    lease = (await client.grant(ttl=60)).lease
    item = job_id.item.encode()
    await client.txn(success=[ops.claim(queue.ready + item, queue.held_by("lost") + item, lease)])
    await client.revoke(lease)
    assert await store.cancel(job_id) is State.CANCELLED
    assert await store.enqueue("default", job, when_taken=WhenTaken.KEEP) == job_id
