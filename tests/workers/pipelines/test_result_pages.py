"""A list that is larger than one value reaches `for_each` whole, and leaves nothing behind."""

import asyncio
from pathlib import Path
from typing import Any

import msgspec
import pytest

from coord.protocol.limits import MIB
from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalClient, LocalSession, in_loop, settle
from coord.workers import (
    App,
    Compression,
    Context,
    Flow,
    ForEach,
    Kit,
    LargeValues,
    NotKept,
    Pipeline,
    Stage,
    State,
    listed,
    template,
)
from coord.workers.child_protocol import Finished
from coord.workers.jobs.job import NOT_INLINE, RESULT_BYTES_MAX, decode_job, decode_outcome
from coord.workers.pipelines import result_pages
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.result_pages import LIST_BYTES_MAX, LIST_ITEMS_MAX, paginate
from coord.workers.pipelines.spec import JobTemplate
from coord.workers.worker.committing.committer import Committer
from coord.workers.worker.held_job import HeldJob, Settled, decide_next_step
from simulation.jobs.harness.faulty_client import Fault, FaultyClient
from simulation.jobs.harness.job_world import read_held
from simulation.jobs.harness.pipeline_world import PipelineWorld

GOLDEN = Path(__file__).parents[2] / "golden" / "result-pages-1.json"
LONG = [f"/data/müller/{n}/".ljust(4_000, "x") for n in range(300)]
FAN_OUT = Pipeline(
    "p",
    (
        Stage("scan", (JobTemplate("scan"),)),
        Stage("parse", for_each=ForEach("scan", JobTemplate("f"), "p")),
    ),
)


class _Files:
    """`scan` returns `found`, and `parse` notes each item."""

    def __init__(self, found: Any, **options: Any) -> None:
        self.app, self.found, self.parsed = App(**options), found, list[Any]()

        @self.app.job(plain_result=True)
        def scan() -> Any:
            return self.found

        @self.app.job
        def parse(path: Any, note: str = "") -> None:
            self.parsed.append(path)

        self.scan, self.parse = scan, parse

    def run(self, kit: Kit, scans: int = 1, **options: Any) -> str:
        each = ForEach("scan", template(self.parse, note="n" * 600), "path", **options)
        stages = Stage("scan", listed(self.scan.call()) * scans), Stage("parse", for_each=each)
        made: str = self.app.pipelines.start(Pipeline("p", stages))
        kit.run()
        return made

    def pages(self, kit: Kit, made: str) -> int:
        prefix = PipelinePlaces(self.app.places).jobs(made)
        return int(kit.client.get(prefix, prefix=True, count_only=True).count)


@pytest.mark.parametrize("found", [LONG, tuple(LONG), [each.encode() for each in LONG]])
def test_each_item_gets_one_job_in_order(found: Any) -> None:
    files = _Files(found)
    with Kit(files.app) as kit:
        made = files.run(kit, scans=2)
        assert kit.pipelines.wait(made).state.value == "done"
        assert list(kit.pipelines.results(made, "scan")) == [list(found)] * 2
    assert files.parsed == list(found) * 2


def test_codecs_leave_the_list_to_the_steward(tmp_path: Path) -> None:
    files = _Files(LONG, codecs=[Compression(), LargeValues(tmp_path, create=True)])
    with Kit(files.app) as kit:
        made = files.run(kit)
        assert list(files.app.pipelines.results(made, "scan")) == [LONG]
    assert files.parsed == LONG


def test_the_record_of_the_job_says_where_the_list_is() -> None:
    files = _Files(LONG)
    with Kit(files.app) as kit:
        files.run(kit)
        handle = files.app.handle(kit.jobs()[0].id)
        assert dict(handle.wait())["result"] == "(a list of 300 items, stored with its pipeline)"
        with pytest.raises(NotKept, match=r"pipelines\.results"):
            handle.result()
        assert [type(each.error) for each in files.app.results([handle])] == [NotKept]


def test_running_again_and_removal_delete_the_pages() -> None:
    files = _Files(LONG * 2)
    with Kit(files.app) as kit:
        kit.fail_next("scan", ValueError())
        made = files.run(kit)
        kit.advance(seconds=5)
        assert files.pages(kit, made) == len(paginate(LONG * 2))
        files.found = LONG[::-1]
        kit.pipelines.retry(made, "scan", again=True)
        kit.run()
        assert files.pages(kit, made) == len(paginate(LONG))
        kit.pipelines.remove(made)
        assert files.pages(kit, made) == 0
    assert files.parsed == LONG * 2 + LONG[::-1]


@pytest.mark.parametrize("kind", ["spawning", "durable", "batch"])
def test_every_kind_of_job_returns_a_large_list(kind: str) -> None:
    files = _Files(None)

    @files.app.job
    def spawning(ctx: Context) -> list[str]:
        for n in range(900):
            ctx.spawn(files.parse.call(n))
        return LONG

    @files.app.job
    def durable(flow: Flow) -> list[str]:
        return LONG

    @files.app.batch(lambda: None, size=1, wait=0)
    def batch(items: list[None]) -> list[list[str]]:
        return [LONG]

    jobs: dict[str, Any] = {"spawning": spawning, "durable": durable, "batch": batch}
    files.scan = jobs[kind]
    with Kit(files.app) as kit:
        files.run(kit)
    assert files.parsed == [*range(900 if kind == "spawning" else 0), *LONG]


@pytest.mark.parametrize(
    ("item", "count", "words"),
    [
        (1, LIST_ITEMS_MAX + 1, f"{LIST_ITEMS_MAX + 1} items; the maximum is {LIST_ITEMS_MAX}"),
        (MIB // 2, 64, f"the maximum is {LIST_BYTES_MAX}"),
        (MIB, 1, f"item 0 takes {MIB + 2} bytes; the maximum is {RESULT_BYTES_MAX}"),
    ],
)
def test_a_list_beyond_a_limit_is_refused(item: int, count: int, words: str) -> None:
    files = _Files(["x" * item] * count)
    with Kit(files.app) as kit:
        made = files.run(kit)
        (failure,) = kit.pipelines.failures(made, "scan")
        assert words in failure.cause
        assert files.pages(kit, made) == 0


def test_a_large_list_is_refused_outside_a_pipeline_and_as_one_argument() -> None:
    files = _Files(LONG)
    with Kit(files.app) as kit:
        assert files.scan.enqueue().wait().state is State.DEAD
        assert "the maximum is" in kit.pipelines.wait(files.run(kit, whole=True)).cause
    assert files.parsed == []


def test_the_format_is_stable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(result_pages, "PAGE_BYTES", 10)
    golden = msgspec.json.decode(GOLDEN.read_bytes())
    outcome = decode_outcome(msgspec.json.encode(golden["ending"]))
    assert outcome is not None
    assert outcome.result_msgpack == NOT_INLINE
    for name, items in (("json", ["a", "b", "long one"]), ("msgpack", [b"a", b"b", b"long one"])):
        values = map(bytes.fromhex, golden[name])
        assert paginate(items) == tuple(zip(outcome.pages, values, strict=True))
    prefix = result_pages.pages_prefix(
        PipelineWorld().places, "pipeline.ID.s", "JOB", outcome.token
    )
    assert prefix.decode() == golden["prefix"]


class _Scanner:
    """A worker that holds the job of the first stage, and whose writes can fail."""

    def __init__(self, world: PipelineWorld, session: LocalSession, held: HeldJob) -> None:
        self.world, self.session, self.held = world, session, held
        self.client = FaultyClient(world.cluster)
        self.how: Settled | None = None

    @classmethod
    async def claim(cls, world: PipelineWorld) -> "_Scanner":
        await settle()
        session, at = await world.client.session(ttl=60), world.places.queue("default")
        (kv,) = (await world.client.claim(at.ready, at.held_by("w"), session.lease)).kvs
        job_id, _, job = read_held(world.places, kv)
        return cls(world, session, HeldJob(job_id, kv, job, 1))

    async def finish(self, items: list[str]) -> None:
        outcome = Finished(1, 1, result_msgpack=NOT_INLINE, pages=paginate(items))
        owner: Any = self
        committer = Committer(self.client, self.session, self.world.places, "w", WallTimer(), owner)
        async with asyncio.TaskGroup() as group:
            committer.open(group)
            committer.settle(self.held, decide_next_step(self.held, outcome, "w", 0, float))
            await committer.wait_idle()

    is_busy = False

    def on_sending(self) -> None:
        pass

    def release_ops(self, jobs: list[HeldJob]) -> list[Any]:
        return []

    def on_settled(self, results: list[tuple[HeldJob, object, Settled]]) -> None:
        ((_, _, self.how),) = results


async def _pages(world: PipelineWorld, made: str) -> int:
    return await world.count(PipelinePlaces(world.places).jobs(made))


async def _enqueued(world: PipelineWorld) -> list[object]:
    await settle()
    kvs = (await world.client.get(world.places.queue("default").ready, prefix=True)).kvs
    return [job.args["p"] for kv in kvs if (job := decode_job(kv.value))]


@pytest.mark.parametrize("fault", [Fault.LOSE_REQUEST, Fault.LOSE_ANSWER])
@pytest.mark.parametrize("write", [1, 3, len(paginate(LONG)) + 1])  # the last one is the verdict
@in_loop
async def test_the_pages_survive_lost_messages_and_their_worker(write: int, fault: Fault) -> None:
    world = PipelineWorld()
    async with world.steward():
        made = await world.store.start(FAN_OUT)
        scanner = await _Scanner.claim(world)
    scanner.client.faults[write] = fault
    await scanner.finish(LONG)
    await world.client.revoke(scanner.session.lease)
    async with world.steward():
        assert await _enqueued(world) == LONG
    assert (scanner.how, await _pages(world, made)) == (Settled.DONE, len(paginate(LONG)))


@in_loop
async def test_the_pages_of_a_lost_worker_vanish() -> None:
    world = PipelineWorld()
    async with world.steward():
        made = await world.store.start(FAN_OUT)
        lost = await _Scanner.claim(world)
        lost.client.faults[3] = Fault.HANG_AFTER
        writing = asyncio.create_task(lost.finish(LONG * 2))
        await settle()
        assert await _pages(world, made) == 3
        writing.cancel()
        await world.client.revoke(lost.session.lease)
        assert await _pages(world, made) == 0
        await (await _Scanner.claim(world)).finish(LONG)
        assert await _enqueued(world) == LONG


@in_loop
async def test_a_claim_that_ends_midway_leaves_no_page() -> None:
    world = PipelineWorld()
    async with world.steward():
        made = await world.store.start(FAN_OUT)
        stale = await _Scanner.claim(world)
        send = stale.client.txn

        async def txn(*args: Any, **named: Any) -> Any:
            reply = await send(*args, **named)
            if stale.client.writes == 2:
                await world.client.give_back(stale.held.kv.key, stale.held.token)
            return reply

        stale.client.txn = txn  # type: ignore[method-assign]
        await stale.finish(LONG)
    assert (stale.how, await _pages(world, made)) == (Settled.STALE, 0)


@in_loop
async def test_a_missing_page_fails_the_stage() -> None:
    world = PipelineWorld()
    async with world.steward():
        made = await world.store.start(FAN_OUT)
        scanner = await _Scanner.claim(world)
    await scanner.finish(LONG)
    await world.client.delete(PipelinePlaces(world.places).jobs(made), prefix=True)
    async with world.steward():
        assert "deleted or damaged" in (await world.store.wait(made)).cause


class _Counting(FaultyClient):
    """Counts the bytes of the values that it reads."""

    read_bytes = 0

    async def get(self, *args: Any, **options: Any) -> Any:
        reply = await LocalClient.get(self, *args, **options)
        self.read_bytes += sum(len(kv.value) for kv in reply.kvs)
        return reply


@pytest.mark.parametrize("count", [20_000, 100_000])
@in_loop
async def test_a_new_steward_continues_and_reads_one_page_for_each_batch(count: int) -> None:
    world = PipelineWorld()
    paths = [f"/data/archive/2026/customers/invoices/scanned/{n:08}.pdf" for n in range(count)]
    async with world.steward():
        made = await world.store.start(FAN_OUT)
        scanner = await _Scanner.claim(world)
    await scanner.finish(paths)
    first, second = _Counting(world.cluster), _Counting(world.cluster)
    first.faults[15] = Fault.HANG_AFTER
    async with world.steward(first):
        while first.writes < 15:
            await settle()
    async with world.steward(second):
        while (await world.store.status(made)).stages["parse"].released < count:
            await settle()
    assert await _enqueued(world) == paths
    assert second.read_bytes < 2 * result_pages.PAGE_BYTES * second.writes
