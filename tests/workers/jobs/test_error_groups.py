"""Dead and retrying jobs are counted by their kind of error, on every way in and out."""

import pytest

from coord.client import ops
from coord.workers import App, Kit, State
from coord.workers.jobs.error_groups import checked_groups, counts_between, dead_of, error_groups
from coord.workers.jobs.error_kinds import kind_of
from coord.workers.jobs.job import Attempt, Backoff, Job

TRACE = 'Traceback (most recent call last):\n  File "a.py", line 3, in f\n    f()\n'


@pytest.mark.parametrize(
    ("cause", "text"),
    [
        (TRACE + "TimeoutError: order 17: within 3.5 s", "TimeoutError: order #: within # s"),
        ("boto3.S3Error: 6f1c2a3e-aaaa-4bbb-cccc-ddddeeeeffff is gone", "boto3.S3Error: # is gone"),
        ("Http404", "Http404"),
        ("ValueError: ann.lee@example.org refused by 10.0.0.7:25", "ValueError: # refused by #:#"),
        ("KeyError: 'größe'", "KeyError: 'größe'"),
        ("", ""),
    ],
)  # fmt: skip
def test_numbers_and_ids_are_taken_out_of_an_error(cause, text):
    assert kind_of(Job("f", history=(Attempt(1, cause),))).text == text


@pytest.fixture
def shop():
    app = App()

    @app.job(attempts_max=2, backoff=Backoff(60_000, jitter=0))
    def pay(order: int) -> None:
        raise TimeoutError(f"order {order}") if order < 7 else KeyError(order)

    with Kit(app) as kit:
        ids = [pay.enqueue(order).id for order in range(11)]
        kit.run()
        yield app, kit, ids


def read(app, function, *args):
    async def work():
        return await function((await app.store()).site, *args)

    return app.wait(work())


def counted(app):
    return {each.text: (each.dead, each.retrying) for each in read(app, error_groups)}


def test_the_counts_follow_the_jobs(shop):
    app, kit, ids = shop
    assert counted(app) == {"TimeoutError: order #": (0, 7), "KeyError: #": (0, 4)}
    app.jobs.cancel(ids[0])
    app.jobs.wake(ids[1])
    kit.run()
    assert counted(app)["TimeoutError: order #"] == (1, 5)
    kit.advance(minutes=1)
    assert counted(app) == {"TimeoutError: order #": (6, 0), "KeyError: #": (4, 0)}
    group = read(app, error_groups)[0]
    first, last = group.first_unix_ms, group.last_unix_ms
    assert read(app, counts_between, group.id, [first, last, last + 1]) == [1, 5]
    assert read(app, dead_of, group.id, 10, "", first) == ([ids[1]], "")
    app.jobs.replay(ids[1])
    kit.run()
    assert counted(app)["TimeoutError: order #"] == (5, 1)
    for state in (State.DEAD, State.LATER):
        app.jobs.purge("default", state)
    assert kit.client.get(app.places.errors, prefix=True).count == 0


def test_what_an_older_version_has_done_is_repaired(shop):
    app, kit, _ = shop
    retrying = kit.client.get(app.places.errors, prefix=True).kvs
    kit.advance(minutes=1)
    right = read(app, error_groups)
    for wrong in (
        [ops.delete(app.places.errors, prefix=True)],
        [ops.put(kv.key, kv.value) for kv in retrying],
    ):
        kit.client.txn(success=wrong)
        assert read(app, error_groups) != right
        assert read(app, checked_groups, ["default"]) == right
