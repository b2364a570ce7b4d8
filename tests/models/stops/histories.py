"""Generates histories of jobs and stops, and checks what a stop promises.

Once a stop has returned, no job that it names starts, unless its answer counted that job as spared.
No other job is lost, and a preview has the counts of the answer.

The model knows only what the jobs themselves have done, and nothing about the store.
"""

import random
import sqlite3
from collections import Counter
from contextlib import closing, suppress
from functools import partial

from attrs import Factory, define

from coord.errors import Refused
from coord.workers import (
    App,
    AsyncFlow,
    CancelledJobs,
    Context,
    Kit,
    NoRetry,
    Outbox,
    State,
    Unique,
)
from coord.workers.jobs.operations.counted_cancellation import cancel_and_count, find_to_cancel
from coord.workers.jobs.operations.tag_cancellation import TagCancellation, cancel_each
from coord.workers.recovery.bulk_retry import replay_unseen

TAGS = ("a", "b")
LONG_HOURS = 100  # longer than the steps of a history; all keyed jobs wait until then
STEPS = 7


@define(eq=False, repr=False)
class Node:
    """One call. `kind` is "plain", "failing", "keyed", or how a durable function ends."""

    number: int
    kind: str
    tag: str
    delay_hours: int
    result_ttl: str
    key: str = ""
    children: list[Node] = Factory(list)

    def __repr__(self):
        return f"{self.kind} job {self.number}"

    def walk(self):
        yield self
        for child in self.children:
            yield from child.walk()


@define
class Stop:
    """The work that was still to start when a stop named it, and what the answer has spared."""

    unstarted: set[object]
    spared: int
    effect_count: int


class History:
    def __init__(self, seed, folder):
        self.draw = random.Random(seed)
        self.nodes = []
        self.created = set()
        self.named = set()
        self.named_by_tag = set()
        self.failed = set()
        self.effects = []  # nodes, ("end", node) for a function that woke up, and keys
        self.askers = {}  # of each key; the job belongs to the first
        self.reused_keys = set()
        self.stops = []
        self.root_ids = {}
        self.app = App()
        self.outbox = Outbox(self.app, database=f"sqlite:///{folder}/{seed}.db")
        self.db = sqlite3.connect(folder / f"{seed}.db", check_same_thread=False)
        self.db.execute("PRAGMA synchronous = OFF")
        self.outbox.create_table(self.db)
        self._declare_jobs()

    def _declare_jobs(self):
        @self.app.job
        async def work(ctx: Context, number: int) -> None:
            node = self.nodes[number]
            if node.kind == "failing" and node not in self.failed:
                self.failed.add(node)
                raise NoRetry("once")
            self._start(node)
            ctx.spawn(map(self._call, node.children))

        @self.app.job(unique=Unique(key="{key}", policy="keep"), delay=f"{LONG_HOURS}h")
        async def keyed(key: str) -> None:
            self.effects.append(key)

        async def begin(number: int) -> None:
            self._start(self.nodes[number])

        async def end(number: int) -> None:
            self.effects.append(("end", self.nodes[number]))

        async def undo() -> None: ...

        @self.app.job
        async def function(flow: AsyncFlow, number: int) -> None:
            node = self.nodes[number]
            await flow.step(begin, number)
            if node.kind == "undoes":
                flow.undo(undo)
            for child in node.children:
                await self._job_of(child).enqueue_async(child.number)
            if node.kind != "returns":
                await flow.sleep(f"{LONG_HOURS}h")
                await flow.step(end, number)

        self.work, self.keyed, self.function = work, keyed, function

    def _job_of(self, node):
        job = self.work if node.kind in ("plain", "failing") else self.function
        tags = [node.tag] if node.tag else []
        if node.kind == "plain" and node.number % 3 == 2:  # a key that nobody else asks for
            job = job.options(unique=Unique(key="{number}", policy="keep"))
        return job.options(tags=tags, delay=f"{node.delay_hours}h", result_ttl=node.result_ttl)

    def _call(self, node):
        return self.keyed.call(node.key) if node.key else self._job_of(node).call(node.number)

    def _start(self, node):
        self.effects.append(node)
        for child in node.children:
            self._create(child)

    def _create(self, node):
        self.created.add(node)
        if node.key:
            askers = self.askers.setdefault(node.key, [])
            if askers and {*askers} <= self.named:  # it creates a new job, or keeps the old one
                self.reused_keys.add(node.key)
            askers.append(node)

    def _generate(self, depth=0, *, may_be_keyed=False):
        draw = self.draw
        kinds = ["plain"] * 4 + ["failing"] * bool(depth or draw.random() < 0.5)
        kinds += ["keyed"] * 3 * may_be_keyed + ["returns", "sleeps", "undoes"] * (depth < 2)
        kind = draw.choice(kinds)
        tag = draw.choice(("", "", "", *TAGS) if depth else ("", *TAGS, *TAGS))
        delay_hours = draw.choice((0, 0, 3, 30) if depth else (0, 0, 0, 3))
        node = Node(len(self.nodes), kind, tag, delay_hours, draw.choice(("0s", "1h", "1d")))
        self.nodes.append(node)
        if kind == "keyed":
            node.tag, node.key = "", draw.choice(("x", "y"))
        elif kind != "failing" and depth < 2:
            count = draw.randint(1, 2)
            node.children = [
                self._generate(depth + 1, may_be_keyed=kind == "plain") for _ in range(count)
            ]
        return node

    def enqueue(self):
        node = self._generate()
        self._create(node)
        if self.draw.random() < 0.3:
            self._add_row(node)
        else:
            self.root_ids[node] = self._job_of(node).enqueue(node.number).id

    def _add_row(self, node):
        row = self.outbox.add(self.db, self._call(node))
        self.db.commit()
        return row.id

    def cancel_waiting_row(self):
        """Cancel one of two rows that no relay has seen, by its tag or by its ID."""
        node, other = self._generate(), self._generate()
        self._create(node)
        self._create(other)
        row_id = self._add_row(node)
        self._add_row(other)
        if node.tag and self.draw.random() < 0.7:
            self.cancel_tag(node.tag)
        else:
            stop = Stop({node}, 0, len(self.effects))
            assert self.app.jobs.cancel(row_id) is State.CANCELLED
            self._record(stop, {*node.walk()}, 0)

    def join_key(self):
        node = Node(-1, "keyed", "", 0, "", self.draw.choice(("x", "y")))
        self._create(node)
        self.keyed.enqueue(node.key)

    def advance(self):
        self.hours_left -= (hours := min(self.draw.choice((0, 0, 2, 4, 26)), self.hours_left))
        self.kit.advance(hours=hours)

    def delete_parents(self):
        for status in self.kit.jobs(state=State.DONE):
            self.app.jobs.delete(status.id, warn=lambda _: None)

    def retry_dead(self):
        for status in self.kit.jobs(state=State.DEAD):
            with suppress(Refused):
                self.app.wait(replay_unseen(self.store, status.id))

    def cancel_tag(self, tag=""):
        tag = tag or self.draw.choice(TAGS)
        cancellation = TagCancellation.of_tag(self.store.job_space, tag)
        expected = self.app.wait(cancellation.preview(1_000)).reach
        result = self._stop_tag(tag, partial(self.app.jobs.cancel_tagged, tag))
        counts = (result.descendants, result.spared, result.dead)
        assert counts == (expected.descendants, expected.spared, expected.dead), "the preview lied"

    def cancel_tag_while_workers_run(self):
        tag = self.draw.choice(TAGS)
        self.kit.run()
        for _ in range(3):
            self.nodes.append(node := Node(len(self.nodes), "plain", tag, 0, "1h"))
            self._create(node)
            self._job_of(node).enqueue(node.number)

        def cancel_in_pages():
            space = self.store.job_space
            cancel = partial(cancel_each, space, reason="", now=False, by="")
            page = partial(
                TagCancellation.of_tag(space, tag).cancel_page, result := CancelledJobs()
            )
            after = self.app.wait(page(2, "", "", cancel))
            self.kit.run()
            while after:
                after = self.app.wait(page(2, after, "", cancel))
            return result

        self._stop_tag(tag, cancel_in_pages)

    def _stop_tag(self, tag, cancel):
        named = {*each.walk() for each in self.created if each.tag == tag}
        stop = Stop(self._find_unstarted(named), 0, len(self.effects))
        result = cancel()
        self._record(stop, named, result.spared)
        self.named_by_tag |= named
        keys = {node.key for node in named & self.created} - {""}
        assert result.spared <= len(keys), "a tag spares only the jobs that others have joined"
        return result

    def cancel_root(self):
        if not self.root_ids:
            return
        root, job_id = self.draw.choice([*self.root_ids.items()])
        named = {*root.walk()}
        # It does not name dead jobs, so a bulk retry brings those back.
        stop = Stop(self._find_unstarted(named - self.failed), 0, len(self.effects))

        async def cancel():
            statuses = await find_to_cancel(self.store.job_space, [job_id])
            cancel_root = partial(self.store.cancel, job_id)
            return (await cancel_and_count(self.store.job_space, statuses, cancel_root))[1].spared

        spared = 0
        with suppress(Refused):  # it is gone, and so are its descendants
            spared = self.app.wait(cancel())
        self._record(stop, named, spared)

    def _find_unstarted(self, named):
        started = {*self.effects}
        nodes = named & self.created
        return {
            *(node for node in nodes if not node.key and node not in started),
            *(("end", node) for node in nodes & started if node.kind in ("sleeps", "undoes")),
            *(key for key, askers in self.askers.items() if askers[0] in named),
        }

    def _record(self, stop, named, spared):
        stop.spared = spared
        self.stops.append(stop)
        self.named |= named

    def run(self):
        steps = [self.enqueue, self.advance, self.advance, self.cancel_tag, self.cancel_root]
        steps += [self.cancel_tag_while_workers_run, self.join_key, self.delete_parents]
        steps += [self.retry_dead, self.enqueue, self.cancel_tag, self.cancel_waiting_row]
        self.hours_left = 60
        with closing(self.db), Kit(self.app, check_failures=False, check_flows=False) as self.kit:
            self.store = self.app.wait(self.app.store())
            for _ in range(3):
                self.enqueue()
            self.advance()
            for _ in range(STEPS):
                self.draw.choice(steps)()
            self.kit.advance(hours=2 * LONG_HOURS)
            if self.kit.jobs(state=State.DEAD):
                self.retry_dead()
                self.kit.run()
        self._check()

    def _check(self):
        for stop in self.stops:
            started = (stop.unstarted - self.reused_keys) & {*self.effects[stop.effect_count :]}
            assert len(started) <= stop.spared, f"{started} started after their stop"
        counts = Counter(self.effects)
        for key, askers in self.askers.items():
            is_unwanted = {*askers} <= self.named_by_tag and key not in self.reused_keys
            assert not (is_unwanted and counts[key]), f"{key} ran although all callers were stopped"
        for node in self.created - self.named:
            assert counts[node.key or node] == 1, f"{node} was lost or repeated"
            is_sleeping = node.kind in ("sleeps", "undoes")
            assert not is_sleeping or counts["end", node] == 1, f"{node} did not end"
