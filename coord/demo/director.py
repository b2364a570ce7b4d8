"""Runs the demonstration: starts all processes, watches and kills them, and checks the result.

It takes no part in the builds. It starts the first one like any batch program. The second one, with
a changed corpus, is started by a schedule, which it edits like a console. It follows both only with
a mirror of their keys.
"""

import asyncio
import contextlib
import signal
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Protocol

import msgspec
from attrs import Factory, define, field, frozen
from attrs.validators import ge, in_

from coord import aio
from coord.client.concurrency.tasks import first_of, unless
from coord.demo import keys
from coord.demo.app import app
from coord.demo.count import DirectCount
from coord.demo.display import Display
from coord.demo.files import digest_of
from coord.demo.full_text import IndexSize, left_out, term_counts
from coord.demo.pipeline import index_pipeline
from coord.demo.processes import Node, Processes, node_programs, worker_program
from coord.demo.search import search
from coord.demo.summary import Answer, Summary
from coord.demo.view import Build, View, count_admitted, view_of
from coord.errors import CoordError, Misuse
from coord.recipes.mirror import Mirror
from coord.workers.jobs.job import Job, JobId
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStore
from coord.workers.pipelines.run import RUN_ENDED
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.schedule import Cron, Once, Schedule
from coord.workers.schedules.store import ScheduleStore

QUERIES = ("asyncio event loop", "sqlite3 cursor execute", "zip archive extract", "quokka gate")
VICTIMS = ("builder", "helper", "none")
PATIENCE_S = 20.0  # time for a restarted node to catch up
LOOK_AGAIN_S = 0.1
SETTLE_S = 0.1
FIRE_AFTER_MS = 500
CHANGES = 12  # new files in the second build
BUILDS = 2
BATCHES_PER_WORKER_MIN = 4  # with fewer, a build can end before a worker is killed
STARTS_PER_S = 100


class WebConsole(Protocol):
    """A web console that shows the cluster of the demonstration."""

    address: str

    async def start(self) -> object:
        """Start the console, and set `address`."""

    async def stop(self) -> object:
        """Stop the console."""


@frozen
class DemoSettings:
    """The settings of the demonstration.

    Attributes:
        root: the folder to index.
        directory: an existing folder for data, logs, partial results and the index.
        nodes: number of members; with at least 3, the leader is killed during the run.
        workers: number of worker processes; with at least 2, one is killed during the run.
        victim: the worker to kill: "builder" for the elected one, "helper" for another, "none".
        deadline_s: after so many seconds, the run has failed.
        queries: queries for the finished index.
        console: creates the web console for the given endpoints; None for no console.
        linger: with a console, awaited before all processes are stopped.
    """

    root: keys.Root
    directory: Path
    nodes: int = field(default=3, validator=ge(1))
    workers: int = field(default=4, validator=ge(1))
    victim: str = field(default="builder", validator=in_(VICTIMS))
    deadline_s: float = 180.0
    queries: Sequence[str] = QUERIES
    console: Callable[[str], WebConsole] | None = None
    linger: Callable[[], Awaitable[object]] | None = None


@frozen
class _Expected:
    """What one index must contain, according to the direct count."""

    size: IndexSize
    terms: dict[bytes, tuple[int, int]]


@define
class _Losses:
    """The killed processes, the jobs that the worker held, and the builders before and after."""

    node: Node | None = None
    worker: str = ""
    jobs: Sequence[JobId] = ()
    builders: list[str] = Factory(list)
    caught_up: bool = False


class Director:
    """One run: `await Director(settings, display).run()`."""

    def __init__(self, settings: DemoSettings, display: Display) -> None:
        self._settings = settings
        self._display = display
        self._nodes = node_programs(settings.nodes, settings.directory)
        self._workers = [f"w{number + 1}" for number in range(settings.workers)]
        self._losses = _Losses()
        logs = settings.directory / "logs"
        logs.mkdir(exist_ok=True)
        self._processes = Processes(logs)
        self._console: WebConsole | None = None
        self._view: View | None = None
        self._first: keys.Published | None = None
        # The rate makes the workers take turns, so the victim gets jobs. With only a concurrency,
        # each would pass its slot on to itself.
        self._limit = Limit(concurrency=max(1, settings.workers - 1), rate=STARTS_PER_S)
        self._admitted_max = 0
        self._failure = ""

    async def run(self) -> Summary:
        """Run the whole demonstration; every process it started has ended when it returns."""
        started_s = time.monotonic()
        changes = await asyncio.to_thread(_write_changes, self._settings.directory)
        roots = [self._settings.root, changes]
        counting = asyncio.create_task(asyncio.to_thread(_count_both, roots))
        checks: dict[str, bool] = {}
        answers: list[Answer] = []
        try:
            await self._build(roots, counting)
            if self._view is not None and self._is_over(self._view, BUILDS):
                checks = await self._check(self._view, await counting)
                answers = self._ask(self._view)
            if self._console is not None and self._settings.linger is not None:
                self._display.log(
                    f"console at {self._console.address}; press Enter to stop the demo"
                )
                await self._settings.linger()
        finally:
            counting.cancel()
            if self._console is not None:
                await self._console.stop()
            await self._processes.stop(self._workers)
            # The nodes' data is durable, and a leader would wait in vain for a successor.
            await self._processes.stop(number=signal.SIGKILL)
        seconds = round(time.monotonic() - started_s, 1)
        return self._summary(checks, answers, seconds)

    # --- the run ---

    async def _build(self, roots: list[keys.Root], counting: Awaitable[object]) -> None:
        """Start all processes and follow the builds until they end, fail, or reach the deadline."""
        try:
            async with asyncio.timeout(self._settings.deadline_s):
                surprise = self._processes.surprise.wait()
                if await unless(surprise, self._start_and_follow(roots, counting), True):
                    self._failure = "; ".join(self._processes.ended)
        except TimeoutError:
            self._failure = f"not complete after {self._settings.deadline_s:.0f} s"
        except CoordError as error:
            self._failure = str(error)

    async def _start_and_follow(self, roots: list[keys.Root], counting: Awaitable[object]) -> None:
        say = self._display.log
        settings = self._settings
        for node in self._nodes:
            await self._processes.start(node.program)
        endpoints = ",".join(node.client for node in self._nodes)
        say(f"cluster: {len(self._nodes)} nodes at {endpoints}")
        if settings.console is not None:
            self._console = settings.console(endpoints)
            await self._console.start()
            say(f"console at {self._console.address}")
        for name in self._workers:
            await self._processes.start(worker_program(name, endpoints, settings.directory))
        say(f"workers: {', '.join(self._workers)}; corpus {settings.root.path}")
        async with aio.connect(endpoints, timeout=settings.deadline_s) as client:
            async with Mirror(client, keys.ROOT) as mirror:
                await self._start_first(client, roots[:1])
                await self._follow(client, mirror, 1)
                assert self._view is not None
                self._first = self._view.published
                say("every worker has the first index")
                # The count can hold the interpreter until the moment for the kills has passed.
                await counting
                await self._push_schedule(client, roots)
                await self._follow(client, mirror, 2)
                say("every worker has the second index")
            await self._await_restarted(client)

    async def _start_first(self, client: aio.Client, roots: list[keys.Root]) -> None:
        """Limit the queue, start the first build, and create a schedule for later ones."""
        limits = LimitStore(client, app.places)
        await limits.set(f"queue.{keys.QUEUE}", self._limit)
        self._display.log(f"queue {keys.QUEUE}: {self._limit}; the merge waits until it is drained")
        schedules = ScheduleStore(client, app.places)
        await schedules.set(self._schedule(roots, Cron("0 3 * * *")), by="demo", why="nightly")
        pipeline = index_pipeline(roots, str(self._settings.directory))
        await PipelineStore(client, app.places).start(pipeline, once="first")

    async def _push_schedule(self, client: aio.Client, roots: list[keys.Root]) -> None:
        """Edit the schedule, like a console: with the changed corpus, and due almost at once."""
        schedules = ScheduleStore(client, app.places)
        after_ms = FIRE_AFTER_MS
        while True:
            soon = Once(schedules.timer.now_unix_ms() + after_ms)
            try:
                edited = self._schedule(roots, soon)
                await schedules.set(edited, by="demo", why="the corpus has changed")
                break
            except Misuse:
                if schedules.timer.now_unix_ms() < soon.at_unix_ms:
                    raise
                after_ms *= 2  # on a busy machine, the time has passed during the edit
        self._display.log(f"schedule {keys.SCHEDULE} edited: due in {after_ms} ms")

    def _schedule(self, roots: list[keys.Root], rule: Cron | Once) -> Schedule:
        args = {"roots": msgspec.to_builtins(roots), "directory": str(self._settings.directory)}
        return Schedule(keys.SCHEDULE, Job("rebuild", args), rule, keys.QUEUE)

    async def _follow(self, client: aio.Client, mirror: Mirror, number: int) -> None:
        """Follow the builds until every live worker has the index of one of them.

        Raises:
            CoordError: the build cannot be completed; the message says why.
        """
        changed = asyncio.Event()

        # A view takes longer than a change. With one view for each, a slow machine would show a
        # build, and try to kill its workers, long after it has ended.
        async def keep_current() -> None:
            while True:
                await mirror.change()
                self._admitted_max = max(self._admitted_max, count_admitted(mirror.keys))
                changed.set()

        async def look() -> None:
            while not self._is_over(view := view_of(mirror.keys), number):
                changed.clear()
                self._record_state(view)
                if number == 2 and len(view.builds) == 2:
                    await self._kill(client, view, view.builds[1])
                await changed.wait()
            self._record_state(view)

        await first_of(keep_current(), look())

    def _record_state(self, view: View) -> None:
        """Record the current state."""
        self._view = view
        self._display.show(view)
        builders = self._losses.builders
        if view.builder and view.versions < BUILDS and builders[-1:] != [view.builder]:
            builders.append(view.builder)
        if view.failure:
            raise CoordError(view.failure)

    def _is_over(self, view: View, number: int) -> bool:
        """Whether a build has ended and every live worker has its index."""
        if len(view.builds) < number or view.published is None:
            return False
        build = view.builds[number - 1]
        # Workers may have a small index before the job that published it is recorded as done.
        if build.run.state not in RUN_ENDED:
            return False
        has = {name for name, received in view.received.items() if received.build == build.id}
        return view.published.build == build.id and set(self._survivors) <= has

    async def _kill(self, client: aio.Client, view: View, build: Build) -> None:
        """Kill a worker and then the leader, when a third of the build is done."""
        if not build.batches or 3 * build.parsed < build.batches:
            return
        is_parsing = build.parsed < build.batches
        if self._wants_victim and is_parsing and not self._losses.worker:
            await self._kill_worker(client, view)
        if self._losses.worker or not (self._wants_victim and is_parsing):
            await self._kill_leader(client)

    @property
    def _wants_victim(self) -> bool:
        return self._settings.victim != "none" and len(self._workers) > 1

    async def _kill_worker(self, client: aio.Client, view: View) -> None:
        """Kill the chosen worker if it holds a job."""
        builder_wanted = self._settings.victim == "builder"
        chosen = [name for name in view.held if (name == view.builder) is builder_wanted]
        if not chosen or not view.builder:
            return
        name = chosen[0]
        # The mirror is slightly late. The worker is therefore stopped first, so that it sends
        # nothing more. A job it still holds afterwards must then be run again. The others are
        # stopped too, or they could finish the build before the next try.
        for worker in self._workers:
            self._processes.freeze(worker)
        try:
            await asyncio.sleep(SETTLE_S)
            if not (held := await _held_by(client, name)):
                return
            self._losses.worker = name
            self._losses.jobs = held
            await self._processes.kill(name)
        finally:
            for worker in self._survivors:
                self._processes.thaw(worker)
        role = "builder and worker" if builder_wanted else "worker"
        self._display.log(f"killed -9: {role} {name}, after {view.builds[1].parsed} batches")

    async def _kill_leader(self, client: aio.Client) -> None:
        """Kill the leader once, and restart it."""
        if self._losses.node is not None or len(self._nodes) < 3:
            return
        status = await client.status()
        names = {member.node: member.name for member in status.members}
        node = next((n for n in self._nodes if n.name == names.get(status.leader)), None)
        if node is None:
            return
        self._losses.node = node
        await self._processes.kill(node.name)
        self._display.log(f"killed -9: node {node.name}, the leader in term {status.term}")
        await self._processes.start(node.program)
        self._display.log(f"node {node.name} was restarted")

    async def _await_restarted(self, client: aio.Client) -> None:
        """Wait until the killed node has caught up with everything that the build wrote."""
        node = self._losses.node
        if node is None:
            return
        wanted = (await client.get(keys.ROOT, prefix=True, count_only=True)).revision
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                while True:
                    if await self._revision_of(client, node) >= wanted:
                        break
                    await asyncio.sleep(LOOK_AGAIN_S)
            self._losses.caught_up = True
            self._display.log(f"node {node.name} has caught up at revision {wanted}")

    async def _revision_of(self, client: aio.Client, node: Node) -> int:
        """Return the revision of one node; 0 if it does not answer."""
        try:
            return (await client.status(node.client, timeout=1)).revision
        except CoordError:
            return 0

    # --- the result ---

    async def _check(self, view: View, expected: list[_Expected]) -> dict[str, bool]:
        """Compare the published indexes with the independent counts and the keys in the store."""
        published = view.published
        assert published is not None
        first, second = (expectation.size for expectation in expected)
        indexes = [index for index in (self._first, published) if index is not None]
        indexed = [_size_of(index) for index in indexes]
        terms = [await asyncio.to_thread(term_counts, Path(index.path)) for index in indexes]
        digest = await asyncio.to_thread(digest_of, Path(published.path))
        copies = [view.received[name] for name in self._survivors]
        jobs = [len(build.jobs) == build.batches + 3 for build in view.builds]
        return {
            "files are those counted directly": [size.files for size in indexed]
            == [first.files, second.files],
            "terms are those counted directly": [size.terms for size in indexed]
            == [first.terms, second.terms],
            "occurrences are those counted directly": [size.occurrences for size in indexed]
            == [first.occurrences, second.occurrences],
            "each term is as frequent as counted directly": terms
            == [expectation.terms for expectation in expected],
            "the queue kept to its limit": self._admitted_max <= self._limit.concurrency,
            "every job completed once": all(jobs) and view.lost == 0,
            "the schedule fired once": len(view.builds) == 2,
            "each build was published once": view.publications == view.versions == len(view.builds),
            "the file is what was published": digest == published.digest,
            "every worker received and verified it": all(copy.verified for copy in copies),
            **self._check_losses(view.builds[1].batches),
        }

    def _check_losses(self, batches: int) -> dict[str, bool]:
        """Check that the right processes were killed; a small corpus is built too fast for that."""
        checks = {}
        if len(self._nodes) >= 3:
            checks["the leader was killed"] = self._losses.node is not None
            checks["the killed node came back and caught up"] = self._losses.caught_up
        enough = batches >= BATCHES_PER_WORKER_MIN * len(self._workers)
        if self._wants_victim and enough:
            checks["a worker was killed while it held a job"] = bool(self._losses.worker)
        return checks

    @property
    def _survivors(self) -> Sequence[str]:
        return [name for name in self._workers if name != self._losses.worker]

    def _ask(self, view: View) -> list[Answer]:
        """Answer the queries from the copy of a worker."""
        copy = Path(view.received[self._survivors[0]].path)
        return [Answer(query, search(copy, query)) for query in self._settings.queries]

    def _summary(self, checks: dict[str, bool], answers: list[Answer], seconds: float) -> Summary:
        view = self._view
        published = view.published if view is not None else None
        return Summary(
            files=published.files if published else 0,
            terms=published.terms if published else 0,
            occurrences=published.occurrences if published else 0,
            jobs=len(view.jobs) if view else 0,
            retries=view.retries if view else 0,
            duplicates_refused=view.stale if view else 0,
            seconds=seconds,
            complete=bool(checks) and all(checks.values()) and not self._failure,
            checks=checks,
            builds=len(view.builds) if view else 0,
            nodes=len(self._nodes),
            workers=len(self._workers),
            killed_node=self._losses.node.name if self._losses.node else "",
            killed_worker=self._losses.worker,
            builders=self._losses.builders,
            index=published.path if published else "",
            answers=answers,
            trouble=self._failure,
            left_out=left_out(Path(published.path)) if published else (),
            taken_over=view.taken_over(self._losses.jobs, self._losses.worker) if view else 0,
        )


def _count_both(roots: list[keys.Root]) -> list[_Expected]:
    """Return what each of the two indexes must contain; the second has one more root."""
    count = DirectCount()
    expected = []
    for root in roots:
        count.add(root)
        expected.append(_Expected(count.size(), count.terms()))
    return expected


def _write_changes(directory: Path) -> keys.Root:
    """Write the new files of the second build, with words that no other corpus has."""
    folder = directory / "changes"
    folder.mkdir()
    for number in range(CHANGES):
        words = " ".join(f"quokka{number}_{place}" for place in range(200))
        (folder / f"news{number:02}.txt").write_text(f"the quokka passed gate {number}: {words}\n")
    return keys.Root(str(folder), "*", "changes")


def _size_of(published: keys.Published) -> IndexSize:
    return IndexSize(published.files, published.terms, published.occurrences)


async def _held_by(client: aio.Client, worker: str) -> list[JobId]:
    """Return the jobs of the limited queue that a worker holds, according to the cluster."""
    prefix = app.places.queue(keys.QUEUE).held_by(worker)
    held = await client.get(prefix, prefix=True)
    return [JobId(keys.QUEUE, kv.key.removeprefix(prefix).decode()) for kv in held.kvs]
