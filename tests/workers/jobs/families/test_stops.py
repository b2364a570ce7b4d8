"""Stops that are repeated, that meet a continuation, or that many jobs of one family request."""

from asyncio import CancelledError, Event
from collections import Counter
from contextlib import contextmanager, suppress
from pathlib import Path
from unittest.mock import AsyncMock, patch

import msgspec
import pytest

from coord.client import ops
from coord.errors import Misuse
from coord.workers import App, Cancelled, Context, Flow, Kit, Limit, NoRetry, Retry, State
from coord.workers.child import spawned_jobs
from coord.workers.jobs.families import index, stops
from coord.workers.jobs.fields.lineage import ANCESTORS_MAX, cleanup_of, ids_in
from coord.workers.jobs.job import decode_job, encode_job
from coord.workers.jobs.operations import fan_outs, tag_selection
from coord.workers.jobs.queries import descendants
from coord.workers.recovery.restore import uncancel

app = App(strict=True)
app.declare_limit("provider", Limit(rate=1, period="1s"))
sent = Counter()
broken = set()
ids = {}
FAREWELLS = Counter(range(100, 110))


@pytest.fixture(autouse=True)
def forget():
    for seen in (sent, broken, ids):
        seen.clear()


@app.job(limits=["provider"])
async def send(ctx: Context, to: int) -> None:
    ids["send", to] = ctx.id
    if to in broken:
        raise NoRetry("no such address")
    sent[to] += 1


@app.job
async def mailing(ctx: Context, first: int, count: int, depth: int = 0, tag: str = "x") -> None:
    ids[first, depth] = ctx.id
    if depth:
        ctx.spawn(mailing.options(tags=tag).call(first, count, depth - 1, tag))
    else:
        ctx.spawn(send.options(tags=tag).call(to) for to in range(first, first + count))


@app.job(tags="acme")
def sync(flow: Flow, style: str, first_mails: int = 0) -> None:
    try:
        mailing.enqueue(0, first_mails).result()
        flow.sleep("1h")
    except Cancelled:
        tag = "acme" if style == "tagged" else "x"
        depth = ANCESTORS_MAX + 2 if style == "deep" else 0
        mailing.options(tags=tag).enqueue(100, 10, depth, tag).result()
        if style == "slow":
            flow.sleep("1m")
        raise


@app.job(tags="acme")
def outer(flow: Flow, style: str, is_child: bool) -> None:
    if is_child:
        sync.enqueue(style).result()
    else:
        flow.spawn(sync.call(style))


@pytest.mark.parametrize("by_tag", [False, True])
@pytest.mark.parametrize(
    ("style", "position"),
    [
        *((style, "root") for style in ("quick", "slow", "tagged", "deep", "fan-out")),
        ("slow", "child"),
        ("deep", "spawned"),
    ],
)
def test_a_repeated_cancellation_spares_the_work_of_a_handler(by_tag, style, position, monkeypatch):
    if style == "fan-out":
        monkeypatch.setattr(fan_outs, "BATCH_JOBS", 2)
        monkeypatch.setattr(spawned_jobs, "INLINE_JOBS_MAX", 4)
    with Kit(app) as kit:
        is_root = position == "root"
        handle = sync.enqueue(style) if is_root else outer.enqueue(style, position == "child")
        kit.run()
        functions = [job.id for job in kit.jobs() if job.name in ("outer", "sync")]
        handle.cancel()
        for _ in range(2):
            kit.advance(seconds=1)
            assert 0 < len(sent) < 10
            if by_tag:
                app.jobs.cancel_tagged("acme")
            else:
                for job_id in functions:
                    app.jobs.cancel(job_id)
        kit.advance(minutes=2)
        assert sent == FAREWELLS


@pytest.mark.parametrize("kind", ["stopped", "failed"])
@pytest.mark.parametrize("by_tag", [False, True])
def test_continued_work_is_stopped_again_while_the_handler_goes_on(kind, by_tag):
    broken.update(range(10) if kind == "failed" else ())
    with Kit(app, check_failures=False) as kit:
        handle = sync.enqueue("slow", 10)
        kit.advance(seconds=20 if kind == "failed" else 0.5)
        handle.cancel()
        kit.run()
        broken.clear()
        handle.continue_descendants(failed=kind == "failed")
        kit.run()
        before = sent.copy()
        app.jobs.cancel_tagged("acme") if by_tag else handle.cancel()
        kit.advance(minutes=2)
        assert sent == before | FAREWELLS
        assert handle.descendants().stopped >= 8


@pytest.mark.parametrize("how", ["own job", "own tag", "now"])
def test_the_work_of_a_handler_can_be_stopped_on_purpose(how):
    with Kit(app) as kit:
        handle = sync.enqueue("tagged" if how == "now" else "slow")
        kit.run()
        handle.cancel()
        kit.run()
        if how == "own job":
            app.jobs.cancel(ids[100, 0])
        else:
            app.jobs.cancel_tagged("acme" if how == "now" else "x", now=how == "now")
        kit.advance(minutes=2)
        assert len(sent) == 1


def test_a_repeated_cancellation_without_undos_leaves_the_children_alone():
    with Kit(app) as kit:
        handle = sync.enqueue("quick", 10)
        for _ in range(2):
            kit.run()
            handle.cancel(now=True)
        kit.advance(minutes=1)
        assert sent == Counter(range(10))


@app.job
async def regions(ctx: Context, count: int, mails: int, depth: int = 0) -> None:
    tagged = mailing.options(tags="region")
    ctx.spawn(tagged.call(100 * number, mails, depth) for number in range(count))


@pytest.mark.parametrize("depth", [0, ANCESTORS_MAX + 2])
@pytest.mark.parametrize("kind", ["stopped", "failed"])
def test_stopping_a_branch_keeps_the_pending_continuation_of_the_others(kind, depth):
    async def continue_and_stop_one():
        store = await app.store()
        await store.continue_descendants(root.id, failed=kind == "failed")
        await store.cancel(ids[100, depth])

    broken.update(range(200) if kind == "failed" else ())
    with Kit(app, check_failures=False) as kit:
        root = regions.enqueue(2, 40, depth)
        kit.advance(seconds=100 if kind == "failed" else 0.5)
        root.cancel()
        kit.run()
        before = sent.copy()
        broken.clear()
        app.wait(continue_and_stop_one())
        kit.advance(minutes=2)
        assert sent == before | Counter(range(40))
        root.continue_descendants()
        kit.advance(minutes=2)
        assert sent == Counter([*range(40), *range(100, 140)])


@app.job
async def stops_its_ancestor(ctx: Context, depth: int) -> None:
    ids[depth] = ctx.id
    if depth == ANCESTORS_MAX + 1:
        with suppress(CancelledError):  # it succeeds although the stop interrupts it
            await (await app.store()).cancel(ids[1])
            await Event().wait()
    ctx.spawn(stops_its_ancestor.call(depth + 1) if depth <= ANCESTORS_MAX else send.call(0))


def test_a_stop_applies_to_the_spawns_of_the_last_job_that_lists_it():
    with Kit(app) as kit:
        stops_its_ancestor.enqueue(0)
        kit.advance(minutes=1)
        assert not sent


@pytest.mark.parametrize(("depth", "family_reads"), [(0, 0), (ANCESTORS_MAX, 2)])
def test_the_members_of_a_family_are_stopped_together(depth, family_reads, monkeypatch):
    read = AsyncMock(wraps=stops._read_unfinished_lineages)
    count = AsyncMock(wraps=descendants.count_family)
    monkeypatch.setattr(stops, "_read_unfinished_lineages", read)
    monkeypatch.setattr(descendants, "count_family", count)
    with Kit(app) as kit:
        root = regions.enqueue(12, 2, depth)
        kit.run()
        assert [*app.jobs.cancel_tagged("region").values()] == [State.DONE] * 12
        assert (read.await_count, count.await_count) == (family_reads, 1)
        kit.advance(minutes=1)
        counts = root.descendants()
        assert (len(sent), counts.stopped + counts.cancelled) == (1, 23)


def test_parents_come_oldest_first_in_bounded_pages_and_new_parents_are_not_missed():
    async def find_page(after):
        space = (await app.store()).job_space
        pages = tag_selection.TagSelection(space, "acme", ["default"])
        return await pages.find_page(3, after)

    with Kit(app) as kit:
        late_parent = mailing.options(tags="acme", delay="1m").enqueue(0, 100).id
        others, parents = [], []
        for _ in range(8):
            parents.append(sync.enqueue("quick").id)
            others.append(send.options(tags="acme", delay="1h").enqueue(0).id)
        kit.run()
        pages = [app.wait(find_page(""))]
        while pages[-1].after:
            if any(page.jobs for page in pages):
                kit.advance(seconds=12)
            pages.append(app.wait(find_page(pages[-1].after)))
        found = [job.id for page in pages for job in page.jobs]
        assert found == [*parents, *reversed(others), late_parent]
        assert max(len(page.jobs) for page in pages) == 3
        for after in ("parents", "+", "0" * 20):
            with pytest.raises(Misuse, match="previous page"):
                app.wait(find_page(after))


@contextmanager
def role_for_some_queues():
    """Omit the update of the family's index, as `role_fallback` does."""
    with patch.object(index, "build_reopen_op", lambda *_: ops.txn()):
        yield


@pytest.mark.parametrize("wait", ["0s", "1m", "2d"])
def test_a_continuation_does_not_repeat_a_job_that_was_brought_back(wait):
    async def bring_back(job_id):
        await uncancel((await app.store()).job_space, job_id, force=True)

    with Kit(app) as kit:
        handle = mailing.options(result_ttl="7d").enqueue(0, 3)
        kit.run()
        handle.cancel()
        kit.run()
        with role_for_some_queues():
            app.wait(bring_back(kit.jobs(state=State.CANCELLED)[0].id))
        kit.advance(wait)
        handle.continue_descendants()
        kit.advance(minutes=1)
        assert sent == Counter(range(3))
        assert str(handle.descendants()).startswith("2 of 3" if wait == "2d" else "3 of 3")


@pytest.mark.parametrize(
    ("then", "counts"),
    [
        ("succeeds", "1 of 1 done"),
        ("fails", "0 of 1 done, 1 failed"),
        ("is stopped", "0 of 1 done, 1 stopped"),
    ],
)
def test_a_job_that_a_restricted_role_has_retried_is_counted_and_stopped(then, counts):
    broken.add(0)
    with Kit(app, check_failures=False) as kit:
        handle = mailing.enqueue(0, 1)
        kit.run()
        if then != "fails":
            broken.clear()
        with role_for_some_queues():
            app.jobs.replay(ids["send", 0])
        if then == "is stopped":
            handle.cancel()
        kit.advance(minutes=1)
        assert str(handle.descendants()) == counts


def test_the_stored_forms_of_level_9_keep_their_meaning():
    golden = Path(__file__).parents[3] / "golden" / "family-stops-level-9.jsonl"
    member, added = golden.read_bytes().splitlines()
    job = decode_job(member)
    assert encode_job(job) == member
    assert cleanup_of(job._lineage.ancestors) == "default:500000000000000010000"
    assert ids_in(job._lineage.ancestors) == ("default:500000000000000050000",)
    assert msgspec.json.decode(added, type=index.Added).is_deep


@app.job
async def flaky(ctx: Context, kind: str) -> None:
    if kind in broken:
        raise Retry(after="3h") if kind == "chosen wait" else ConnectionRefusedError
    sent[kind] += 1


@app.job
async def flaky_mailing(ctx: Context) -> None:
    ctx.spawn([flaky.call("backoff"), flaky.call("chosen wait")])
    ctx.spawn(flaky.options(delay="3h").call("delayed"))


def test_a_continued_job_does_not_wait_for_the_rest_of_its_backoff():
    broken.update(("backoff", "chosen wait"))
    with Kit(app, check_failures=False) as kit:
        handle = flaky_mailing.enqueue()
        kit.advance(hours=1)
        handle.cancel()
        kit.run()
        broken.clear()
        handle.continue_descendants()
        kit.run()
        assert [*sent] == ["backoff"]
        kit.advance(hours=2)
        assert len(sent) == 3
