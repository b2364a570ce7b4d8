"""The application of a simulated process: the functions of the plan, declared with `App`.

They take a while, and then succeed, fail, snooze or spawn at random. All of that is noted.
"""

import asyncio
import contextlib
from dataclasses import dataclass
from random import Random
from typing import Any

from coord.workers.app.app import App
from coord.workers.errors import DuplicateJob
from coord.workers.flows.async_flow import AsyncFlow
from coord.workers.functions.call import Call
from coord.workers.functions.context import Context, NoRetry, Retry, Snooze
from coord.workers.functions.hooks import Hooks
from coord.workers.jobs.calls.order import Order
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import PRIORITY_DEFAULT, Backoff, JobId
from simulation.cluster.actors.loop_process import LoopProcess
from simulation.jobs.combinations.features import JobFeature
from simulation.jobs.combinations.plan import FAULTS_END_MS, LATE_QUEUE, SIGNAL, Function
from simulation.jobs.combinations.record import (
    EnqueueMethod,
    Record,
    Request,
    Start,
    StartOutcome,
)
from simulation.jobs.schedule_programs import LoopTimer

FAR_MS = 86_400_000  # a delay longer than the run
_BACKOFF = Backoff(base_ms=30, max_ms=300)
_KEYS = ("a", "b", "c", "d")
_ACCOUNTS = ("ann", "bob", "eve")
_OFFSPRING = ">"  # in the label of a job that another one has made; it makes none itself


@dataclass
class _Item:
    """One job of a batch function."""

    ctx: Context
    label: str
    key: str
    account: str
    item: object = None


class _Beginnings(Hooks):
    """Notes the time and the revision at which the last attempt of each job began."""

    def __init__(self, record: Record) -> None:
        self.of: dict[str, tuple[float, int]] = {}
        self._record = record

    def around_run(self, context: Context) -> contextlib.AbstractContextManager[None]:
        self.of[context.id] = self._record.schedule.now_ms, self._record.revision
        return contextlib.nullcontext()


class Application:
    """An `App` with the functions of one release, and the calls of them.

    Attributes:
        busy_until_ms: jobs that start before this time run until then.
    """

    def __init__(
        self, record: Record, process: LoopProcess, client: JobClient, *, is_old: bool = False
    ) -> None:
        self._beginnings = _Beginnings(record)
        self.app = App(
            timer=LoopTimer(),
            connect=lambda: contextlib.nullcontext(client),
            hooks=[self._beginnings],
        )
        self.busy_until_ms = 0.0
        self._record = record
        self._process = process
        self._rng = record.schedule.stream(f"jobs of {process.name}")
        self._functions = [f for f in record.plan.functions.values() if not (is_old and f.is_new)]
        for function in self._functions:
            self._declare(function)

    def _declare(self, function: Function) -> None:
        async def plain(
            ctx: Context, label: str, key: str, account: str, item: object = None
        ) -> int:
            start = self._start(ctx, label)
            await self._take_time()
            return self._end(ctx, start)

        async def durable(
            flow: AsyncFlow, label: str, key: str, account: str, item: object = None
        ) -> int:
            return await self._conduct(flow, self._start(flow, label))

        async def batch(items: list[_Item]) -> list[int | Exception]:
            call = len(self._record.starts)
            starts = [self._start(batch_item.ctx, batch_item.label, call) for batch_item in items]
            await self._take_time()
            return [
                self._outcome(batch_item.ctx, at)
                for batch_item, at in zip(items, starts, strict=True)
            ]

        options: dict[str, Any] = {
            "name": function.name,
            "queue": function.queue,
            "max_attempts": function.attempts_max,
            "backoff": _BACKOFF,
            "limits": function.limits,
            "unique": function.unique,
            "order": Order("account.{account}", function.on_dead) if function.on_dead else None,
        }
        if function.batch:
            self.app.batch(_Item, size=function.batch, wait=function.wait_ms / 1000, **options)(
                batch
            )
        elif function.is_durable:  # its failures are planted, and must run its undos
            self.app.job(undo_for=[Exception], **options)(durable)
        else:
            self.app.job(**options)(plain)

    # --- calls ----------------------------------------------------------------------------------

    def request(self, label: str, way: EnqueueMethod) -> Request:
        """Return the request with this label; draw and record it if it is new."""
        record = self._record
        features = self._record.plan.features
        if label in record.requests:
            return record.requests[label]
        rng = Random(f"{record.plan.seed}/{label}")
        now_ms = record.schedule.now_ms

        def option(feature: JobFeature, *values: int) -> int:
            return rng.choice(values) if feature in features and rng.random() < 0.4 else 0

        # The children of a durable function must be the same in each release that replays it.
        function = rng.choice(
            [f for f in self._functions if not (way is EnqueueMethod.CHILD and f.is_new)]
        )
        queue = rng.choice((function.queue, function.queue, *record.plan.queues))
        if now_ms > FAULTS_END_MS / 2 and option(JobFeature.PATTERNS, 0, 1):
            queue = LATE_QUEUE
        delay_ms = 0
        if way not in (EnqueueMethod.STAGE, EnqueueMethod.SCHEDULE):  # which refuse delays
            delay_ms = option(JobFeature.DELAY, *(20, 150, 600) * 6, FAR_MS)
            delay_ms = delay_ms or (rng.choice((0, 100)) if function.is_debounced else 0)
        patience_ms = option(JobFeature.EXPIRY, 10, 100, 500)
        request = record.requests[label] = Request(
            label,
            way,
            function,
            rng.choice(_KEYS),
            rng.choice(_ACCOUNTS),
            queue,
            priority=option(JobFeature.PRIORITY, 1, 8) or PRIORITY_DEFAULT,
            delay_ms=delay_ms,
            expires_after_ms=patience_ms and delay_ms + patience_ms,
            at_ms=now_ms,
            revision=record.revision,
        )
        if record.plan.has_retry_for and not (function.is_durable or function.unique):
            request.retry_for_ms = rng.choice((0, 60, 250, 700))
        return request

    def call(self, request: Request) -> Call[Any]:
        """Return a request as a call of the application."""
        job = self.app.job_type(request.function.name).options(
            queue=request.queue,
            priority=request.priority,
            delay=request.delay_ms / 1000,
            expires_after=request.expires_after_ms / 1000,
        )
        if request.retry_for_ms:
            job = job.options(retry_for=request.retry_for_ms / 1000)
        return job.call(label=request.label, key=request.key, account=request.account)

    # --- what the functions do ------------------------------------------------------------------

    def _start(self, ctx: Context, label: str, call: int | None = None) -> Start:
        if self._process.ended:
            raise asyncio.CancelledError
        record = self._record
        number = len(self._record.starts)
        worker = self._process.name
        now = record.schedule.now_ms, record.revision
        began = self._beginnings.of[ctx.id] if isinstance(ctx, AsyncFlow) else now
        start = Start(
            number, number if call is None else call, JobId.parse(ctx.id), label, worker,
            ctx.attempt, *now, *began,
        )  # fmt: skip
        record.starts.append(start)
        record.schedule.note(f"{worker} starts {ctx.id} ({label}), attempt {ctx.attempt}")
        return start

    async def _take_time(self) -> None:
        busy_ms = self.busy_until_ms - self._record.schedule.now_ms
        usual_ms = self._rng.expovariate(1 / self._record.plan.job_ms)
        await asyncio.sleep(max(busy_ms, usual_ms) / 1000)

    def _end(self, ctx: Context, start: Start) -> int:
        if JobFeature.SPAWN in self._record.plan.features and self._may_breed(start, self._rng):
            start.spawned = f"{start.label}{_OFFSPRING}{start.number}"
            ctx.spawn(self.call(self.request(start.spawned, EnqueueMethod.SPAWN)))
        self._maybe_fail(start)
        start.fate = StartOutcome.RETURNED
        return start.number

    def _outcome(self, ctx: Context, start: Start) -> int | Exception:
        try:
            return self._end(ctx, start)
        except (Retry, NoRetry, Snooze) as outcome:
            return outcome

    def _maybe_fail(self, start: Start) -> None:
        roll = self._rng.random()
        if roll > 0.3 and self._record.requests[start.label].retry_for_ms:
            start.fate = StartOutcome.FAILED
            raise Retry("on purpose", after=self._rng.choice((None, 0.001, 0.02, 0.3)))
        if roll < 0.12:
            start.fate = StartOutcome.FAILED
            raise Retry("on purpose")
        if roll < 0.15:
            start.fate = StartOutcome.HOPELESS
            raise NoRetry("on purpose")
        if roll < 0.19:
            start.fate = StartOutcome.SNOOZED
            raise Snooze(after=self._rng.randrange(200) / 1000)

    def _may_breed(self, start: Start, rng: Random) -> bool:
        """Decide at random whether a job creates another; one created by a job never does."""
        return _OFFSPRING not in start.label and rng.random() < 0.3

    async def _conduct(self, flow: AsyncFlow, start: Start) -> int:
        """Run the body of a durable function: a step, an undo, then a child, signal or sleep."""

        async def step() -> int:
            start.step_attempts += 1
            await self._take_time()
            self._maybe_fail(start)
            return start.number

        first = await flow.options(strict=False).step(step)  # each start has its own notes
        flow.undo(self._take_time)
        has_children = not all(function.is_new for function in self._functions)
        if self._may_breed(start, flow.random) and has_children:
            await self._await_child(start, f"{start.label}{_OFFSPRING}child{first}")
        elif (way := flow.random.random()) < 0.1:
            start.awaits = ()
            await flow.wait(SIGNAL, int)
        elif way < 0.3:
            await flow.wait(SIGNAL, int, ms=300, default=0)
        else:
            await flow.sleep(ms=flow.random.randrange(1, 200))
        start.awaits = None
        return self._end(flow, start)

    async def _await_child(self, start: Start, label: str) -> None:
        own = self._record.requests[start.label]
        child = self.request(label, EnqueueMethod.CHILD)
        with contextlib.suppress(DuplicateJob):
            handle = await self.app.enqueue_async(self.call(child))
            # It could wait for itself, or for a job that runs only after it.
            is_behind = own.order_key and own.order_key == child.order_key
            if not is_behind and not (own.unique_key and own.unique_key == child.unique_key):
                start.awaits = (handle.id,)
                await handle.wait()
