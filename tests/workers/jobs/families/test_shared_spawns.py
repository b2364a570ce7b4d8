"""A spawned job with a unique key stops if only stopped parents have asked for it."""

import json
from asyncio import Event
from collections import Counter
from pathlib import Path
from unittest.mock import patch

import pytest

from coord.workers import App, Context, DuplicateJob, Flow, Kit, Limit, State, Unique
from coord.workers.child import spawned_jobs
from coord.workers.jobs.fields import owners
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.steward import family_stops

GOLDEN = Path(__file__).parents[3] / "golden" / "spawn-owners-level-10.json"
app = App(strict=True)
app.declare_limit("provider", Limit(rate=1, period="1m"))
sent = Counter()
ids = {}
KEYS = {
    "keep": Unique(key="{to}", policy="keep"),
    "reject": Unique(key="{to}", policy="reject"),
    "window": Unique(key="{to}", policy="keep", window="1d"),
    "short window": Unique(key="{to}", policy="keep", window="5s"),
    "replace": Unique(key="{to}", policy="replace"),
    "per run": Unique(key="{to}", policy="keep", per_run=True),
}
each_key = pytest.mark.parametrize("key", ["keep", "reject", "window"])


@pytest.fixture(autouse=True)
def forget():
    sent.clear()
    ids.clear()


@pytest.fixture
def kit():
    with Kit(app, start="2026-03-02T00:00:01Z") as kit:
        yield kit


@pytest.fixture(params=["by the steward", "by the worker"])
def sweeper(request):
    """Run a test also with a steward that is too slow to cancel any job."""

    async def hang(*_):
        await Event().wait()

    slow = request.param == "by the worker"
    with patch.object(family_stops, "_sweep", hang if slow else family_stops._sweep):
        yield


@app.job(limits=["provider"], delay="10s")
async def send(ctx: Context, to: int, text: str = "", has_receipt: bool = False) -> None:
    sent[to, text] += 1
    if has_receipt:
        ctx.spawn(receipt.call(to))


@app.job
async def receipt(to: int) -> None:
    sent[to, "receipt"] += 1


@app.job
async def mailing(
    ctx: Context, key: str, text: str = "", first: int = 0, result_ttl: int = 86_400
) -> None:
    ids[text] = ctx.id
    keyed = send.options(unique=KEYS[key], result_ttl=result_ttl)
    ctx.spawn(keyed.call(to, text, key == "per run") for to in range(first, first + 4))


@app.job
async def push(ctx: Context, key: str, segments: int = 2) -> None:
    ctx.spawn(mailing.call(key, f"segment {number}") for number in range(segments))


@app.job
def order(flow: Flow, to: int) -> None:
    send.options(unique=KEYS["keep"]).enqueue(to, "order").result()


def recipients():
    return sorted(to for to, text in sent.elements() if text != "receipt")


def start(kit, *args, **options):
    job = mailing.enqueue(*args, **options)
    kit.run()
    return job


@each_key
@pytest.mark.parametrize("inline_jobs", [900, 1])
@pytest.mark.usefixtures("sweeper")
def test_a_cancelled_mailing_stops(kit, key, inline_jobs, monkeypatch):
    monkeypatch.setattr(spawned_jobs, "INLINE_JOBS_MAX", inline_jobs)
    job = start(kit, key)
    kit.advance(seconds=30)
    job.cancel()
    kit.advance(minutes=10)
    assert recipients() == [0]
    assert job.descendants().stopped == 3


@each_key
def test_a_continued_mailing_can_be_stopped_again(kit, key):
    job = start(kit, key)
    job.cancel()
    kit.run()
    job.continue_descendants()
    kit.advance(seconds=30)
    job.cancel()
    kit.advance(minutes=10)
    assert recipients() == [0]
    job.continue_descendants()
    kit.advance(minutes=10)
    assert recipients() == [0, 1, 2, 3]


@each_key
@pytest.mark.usefixtures("sweeper")
def test_a_correction_reaches_those_who_had_no_mail(kit, key):
    job = start(kit, key, "wrong")
    kit.advance(seconds=30)
    job.cancel()
    start(kit, key, "right")
    kit.advance(minutes=10)
    first = 1 if key == "window" else 0
    assert sent == Counter([(0, "wrong"), *((to, "right") for to in range(first, 4))])


@each_key
@pytest.mark.usefixtures("sweeper")
def test_a_caller_does_not_join_a_stopped_job(kit, key):
    start(kit, key, "wrong").cancel()
    send.options(unique=KEYS[key]).enqueue(2, "right")
    kit.advance(minutes=10)
    assert sent == {(2, "right"): 1}


@each_key
@pytest.mark.parametrize("cancelled", [0, 1])
@pytest.mark.usefixtures("sweeper")
def test_stopping_one_of_two_mailings_leaves_the_other_complete(kit, key, cancelled):
    jobs = [start(kit, key, first=first) for first in (0, 2)]
    jobs[cancelled].cancel()
    kit.advance(minutes=10)
    assert recipients() == ([0, 1, 2, 3] if cancelled else [2, 3, 4, 5])


@each_key
@pytest.mark.parametrize("step", [1, -1])
@pytest.mark.usefixtures("sweeper")
def test_a_shared_job_stops_with_its_last_parent(kit, key, step):
    for job in [start(kit, key) for _ in range(3)][::step]:
        job.cancel()
        kit.run()
    kit.advance(minutes=10)
    assert not sent


@pytest.mark.parametrize("key", ["keep", "window"])
@pytest.mark.parametrize("continued", [0, 1])
def test_either_of_two_stopped_mailings_can_be_continued(kit, key, continued):
    result_ttl = 0 if key == "window" else 86_400
    jobs = [start(kit, key, first=first, result_ttl=result_ttl) for first in (0, 2)]
    for job in jobs:
        job.cancel()
        kit.run()
    assert [job.descendants().stopped for job in jobs] == [4, 4]
    jobs[continued].continue_descendants()
    kit.advance(minutes=10)
    assert recipients() == ([2, 3, 4, 5] if continued else [0, 1, 2, 3])
    jobs[1 - continued].continue_descendants()
    kit.advance(minutes=10)
    assert recipients() == [0, 1, 2, 3, 4, 5]
    assert [job.descendants().done for job in jobs] == [4, 4]


@pytest.mark.parametrize("caller", ["keep", "reject", "in bulk", "durable function"])
@pytest.mark.usefixtures("sweeper")
def test_a_job_that_anybody_else_has_joined_is_spared(kit, caller):
    job = start(kit, "keep")
    if caller == "reject":
        with pytest.raises(DuplicateJob):
            send.options(unique=KEYS["reject"]).enqueue(2)
    elif caller == "in bulk":
        app.enqueue_many([send.options(unique=KEYS["keep"]).call(2)])
    elif caller == "keep":
        send.options(unique=KEYS["keep"]).enqueue(2)
    else:
        order.enqueue(2)
    kit.run()
    job.cancel()
    kit.advance(minutes=10)
    assert recipients() == [2]


@pytest.mark.parametrize("key", ["replace", "short window"])
def test_a_job_whose_callers_are_unknown_is_spared(kit, key):
    job = start(kit, key)
    kit.advance(seconds=8)
    job.cancel()
    kit.advance(minutes=10)
    assert recipients() == [0, 1, 2, 3]


def test_the_stored_form_is_stable(kit):
    first = start(kit, "keep", first=3)
    second = push.enqueue("keep", 1)
    kit.run()
    places = app.jobs.places
    (shared,) = (job for job in kit.jobs(state=State.LATER) if job.args["to"] == 3)
    entry = places.unique(shared.job.unique) + shared.id.encode()
    keys = (kv.key for kv in kit.client.get(places.spawned, prefix=True).kvs)
    stored = {
        "field of the job": {"_has_owners": json.loads(shared.kv.value)["_has_owners"]},
        "entry after its revision": kit.client.get(entry).kvs[0].value.decode().partition(" ")[2],
        "links": [key.decode() for key in keys if b"/joined/" in key],
    }
    golden = GOLDEN.read_text().replace("FIRST", first.id).replace("SECOND", second.id)
    assert stored == json.loads(golden.replace("SEGMENT", ids["segment 0"]))


def test_a_moved_job_is_stopped_unless_it_is_shared(kit):
    job = start(kit, "keep")
    send.options(unique=KEYS["keep"]).enqueue(2)
    for waiting in kit.jobs(state=State.LATER):
        app.jobs.move(waiting.id, priority=9)
    job.cancel()
    kit.advance(minutes=10)
    assert recipients() == [2]


def test_jobs_that_were_spawned_alongside_an_older_worker_are_spared(kit):
    async def is_reached(_, level):
        return level < 10

    with patch.object(FormatLevel, "is_reached", is_reached):
        job = start(kit, "keep")
    job.cancel()
    kit.advance(minutes=10)
    assert recipients() == [0, 1, 2, 3]


@pytest.mark.usefixtures("sweeper")
def test_a_job_that_is_spared_in_a_run_can_spawn(kit):
    app.schedule("sale", "1 0 * * *", push.call("per run"))
    kit.advance(minutes=1)
    assert app.handle(ids["segment 0"]).cancel() is State.DONE
    kit.advance(minutes=10)
    assert recipients() == [0, 1, 2, 3]
    assert sum(sent[to, "receipt"] for to in range(4)) == 4


@pytest.mark.parametrize("stops_all", [True, False])
def test_any_number_of_parents_in_one_family_can_share_a_job(kit, stops_all):
    segments = owners.OWNERS_MAX + 2
    job = push.enqueue("keep", segments)
    kit.run()
    for number in range(segments - 1):
        app.handle(ids[f"segment {number}"]).cancel()
    if stops_all:
        job.cancel()
    kit.advance(minutes=10)
    assert recipients() == ([] if stops_all else [0, 1, 2, 3])


@app.job
async def newsletter(ctx: Context, key: str, count: int) -> None:
    keyed = receipt.options(unique=KEYS[key], delay="1h")
    ctx.spawn(keyed.call(to) for to in range(count))


def count_writes(kit, action):
    before = kit.client.get("any").revision
    action()
    kit.run()
    return kit.client.get("any").revision - before


@each_key
def test_duplicate_spawns_are_recorded_together(kit, key):
    first = newsletter.enqueue(key, 100)
    kit.run()
    assert count_writes(kit, lambda: newsletter.enqueue(key, 100)) < 25
    first.cancel()
    kit.advance(hours=2)
    assert sent == {(to, "receipt"): 1 for to in range(100)}


def test_stopped_jobs_with_different_keys_are_continued_together(kit):
    job = newsletter.enqueue("keep", 100)
    kit.run()
    job.cancel()
    kit.run()
    assert job.descendants().stopped == 100
    assert count_writes(kit, job.continue_descendants) < 25
    kit.advance(hours=2)
    assert sent == {(to, "receipt"): 1 for to in range(100)}
