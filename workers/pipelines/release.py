"""Enqueues the jobs of a stage in batches, each in one transaction that also records the progress.

A crash between two batches neither loses nor duplicates jobs, because the cursor in the run and the
jobs before it are written at the same revision.
"""

import itertools
import math
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Self

import msgspec
from attrs import define, field, frozen

from coord.client import ops
from coord.errors import ErrorCode, Misuse, error_from
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.protocol.requests import Compare, Put, TxnOp
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.calls.result_references import results_by_name
from coord.workers.jobs.fields.headers import HEADERS_BYTES_MAX
from coord.workers.jobs.fields.stage_note import StageNote
from coord.workers.jobs.fields.type_notes import NotedValue, notes_of, with_argument_notes
from coord.workers.jobs.job import JobOutcome, encode_outcome, is_json, rank
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.item_records import ItemRecord, outcome_of
from coord.workers.jobs.lifecycle.transitions import PendingTxn, enqueue, limits_of
from coord.workers.jobs.run_info import RunInfo, run_headers
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import INLINE_PAGE, KEYED_PAGES, PipelinePlaces, group_of
from coord.workers.pipelines.option_changes import apply_changes_to_call
from coord.workers.pipelines.passed_types import ItemNotes, join_results, with_noted_arg, with_notes
from coord.workers.pipelines.result_pages import iter_paged_items, pages_prefix
from coord.workers.pipelines.results import (
    Failure,
    endings,
    failures,
    noted_results,
    number_of,
    read_whole_result,
    successes,
)
from coord.workers.pipelines.run import Calls, Cursor, Run, StageRun, StageState, decode_calls
from coord.workers.pipelines.spec import Collect, ForEach, JobTemplate, Pipeline, Stage

# The most items that are passed as a job's argument. A job must read any more itself.
COLLECTED_MAX = 100_000
# Limits the failures that a `Collect` gets from stages that it does not name.
CAUSES_BYTES_MAX = 128 * 1024
# Results up to this size are stored in the job. Larger ones are read when the job starts.
INLINE_BYTES_MAX = 768 * 1024
BY_NUMBER = "f"  # prefix of the pages that are in enqueue order; see `StagePages`
PAGES_AT_ONCE = 4
OPS_MAX = 900  # per transaction; each job needs two, and one per limit
VALUES_BYTES_MAX = 768 * 1024

PageCalls = Callable[[int], AsyncIterator[JobTemplate]]
"""Yields the calls of a page, from a position."""
Decide = Callable[[JobTemplate], StageNote | ItemRecord | None]
"""Returns the note for a call's job, or the record whose result it keeps without running."""


@frozen
class StagePages:
    """The source of a stage's jobs: pages of calls, in an order that is fixed once it is open.

        a0000           the jobs in the spec itself
        a0001 ...       pages of listed jobs that are too many for the spec
        c               the single job that collects results
        eJOB            the jobs made from one result of an earlier stage
        fPASS/NUMBER    the same for a result after a repair, or if they come from several queues
        s...            jobs added by jobs of earlier stages

    A cursor (the last complete page, and a number of items of the next one) thus says exactly which
    jobs are enqueued. For `causes`, see `Run.causes`, and for `passes`, see `StageRun.passes`.
    Results that do not fit into a job are left for it to read.
    """

    client: KeyStore
    places: PipelinePlaces
    pipeline: str
    stage: Stage
    is_fed: bool
    causes: Mapping[str, str] = field(factory=dict)
    passes: tuple[int, ...] = ()

    @classmethod
    def of(cls, job_space: JobSpace, pipeline: str, spec: Pipeline, run: Run, name: str) -> Self:
        """Return the pages of one stage of a run."""
        stage = spec.stage(name)
        return cls(
            client=job_space.client,
            places=PipelinePlaces(job_space.places),
            pipeline=pipeline,
            stage=stage,
            is_fed=name in spec.fed,
            causes=run.causes if stage.collect else {},
            passes=run.stages[name].passes,
        )

    async def read_all(self) -> list[JobTemplate]:
        """Return all calls of the stage."""
        return [call async for _, calls in self.lazily_after("") async for call in calls(0)]

    async def after(self, page: str) -> AsyncIterator[tuple[str, Calls]]:
        """Yield the name and the complete list of calls of each page after `page`."""
        async for name, calls in self.lazily_after(page):
            yield name, tuple([call async for call in calls(0)])

    async def lazily_after(self, page: str) -> AsyncIterator[tuple[str, PageCalls]]:
        """Yield the name and calls of each page after `page`.

        Raises:
            Misuse: a stored page is invalid, or the results are too large for an argument.
        """
        added_args = await self._read_added_args()
        if self.stage.jobs:
            if page < INLINE_PAGE:
                yield INLINE_PAGE, partial(_iter_from, _with_args(self.stage.jobs, added_args))
        elif (for_each := self.stage.for_each) is not None:
            for_each = msgspec.structs.replace(
                for_each, call=_with_args((for_each.call,), added_args)[0]
            )
            async for named_page in self._iter_for_each_pages(for_each, page):
                yield named_page
        elif self.stage.collect is not None:
            if page < "c":
                collect_call = await self._build_collect_call(self.stage.collect)
                yield "c", partial(_iter_from, _with_args((collect_call,), added_args))
        else:
            async for name, calls in self._iter_stored_pages(page, "a", "b"):
                yield name, partial(_iter_from, _with_args(calls, added_args))
        if self.is_fed:
            async for name, calls in self._iter_stored_pages(page, "s", "t"):
                yield name, partial(_iter_from, calls)

    async def _iter_stored_pages(
        self, page: str, low: str, high: str
    ) -> AsyncIterator[tuple[str, Calls]]:
        """Yield the stored pages after `page` whose names are from `low` up to `high`."""
        prefix = self.places.pages(self.pipeline, self.stage.name)
        start = prefix + (page.encode() + b"\0" if page >= low else low.encode())
        async for reply in Pages(self.client, start, prefix + high.encode(), limit=PAGES_AT_ONCE):
            for kv in reply.kvs:
                value = kv.value
                if value.startswith(KEYED_PAGES):
                    keyed_kv = only(await self.client.get(prefix + value))
                    value = b"" if keyed_kv is None else keyed_kv.value
                yield kv.key.removeprefix(prefix).decode(), decode_calls(value)

    async def _iter_for_each_pages(
        self, for_each: ForEach, page: str
    ) -> AsyncIterator[tuple[str, PageCalls]]:
        """Yield one page for each successful job of the source stage, starting after `page`."""
        if page >= "s":
            return
        source = (self.client, self.places.space, self.pipeline, for_each.stage)
        # The ID of a repaired job may sort before the cursor. Results are therefore read
        # in passes, by the revision at which they were stored, so that none is skipped or used
        # twice.
        pass_revisions = (0, *self.passes, math.inf)
        first_pass = 0
        after_number = ""
        if page.startswith(BY_NUMBER):
            number, _, after_number = page.removeprefix(BY_NUMBER).partition("/")
            first_pass = int(number or 0)
        else:
            first_pass = 1
            async for job, outcome in endings(*source, page[1:], until_revision=pass_revisions[1]):
                if outcome.state is State.DONE and not outcome.skipped:
                    yield f"e{job}", partial(self._iter_calls_for_result, for_each, job, outcome)
        for pass_number in range(first_pass, len(self.passes) + 1):
            async for job, outcome, revision in successes(
                *source, after_number if pass_number == first_pass else ""
            ):
                if pass_revisions[pass_number] < revision <= pass_revisions[pass_number + 1]:
                    name = f"{BY_NUMBER}{pass_number:06}/{number_of(job)}"
                    yield name, partial(self._iter_calls_for_result, for_each, job, outcome)

    async def _iter_calls_for_result(
        self, for_each: ForEach, job: str, outcome: JobOutcome, first_item: int
    ) -> AsyncIterator[JobTemplate]:
        """Lazily yield the calls made from one job's result, starting at `first_item`."""
        space = self.places.space
        group = group_of(self.pipeline, for_each.stage)
        if outcome.pages and not for_each.whole:
            prefix = pages_prefix(space, group, job, outcome.token)
            parts = iter_paged_items(self.client, prefix, outcome, first_item)
            notes = ItemNotes(outcome)
        else:
            job_result = await read_whole_result(self.client, space, group, job, outcome)
            if job_result is None:
                return
            if for_each.whole or not isinstance(job_result, list):
                whole = NotedValue(job_result, outcome._type_note)
                if not first_item:
                    yield with_noted_arg(for_each.call, for_each.arg, whole)
                return
            parts = _iter_from(job_result, first_item)
            notes = ItemNotes(outcome, job_result)
        indexes = itertools.count(first_item)
        async for part in parts:
            yield with_noted_arg(for_each.call, for_each.arg, notes.attach(next(indexes), part))

    async def _build_collect_call(self, collect: Collect) -> JobTemplate:
        call = collect.call
        if collect.arg:
            call = with_noted_arg(call, collect.arg, await self._read_results_arg(collect.stages))
        if collect.failures_arg:
            call = call.with_arg(
                collect.failures_arg, await _collect_bounded(self._iter_failures(collect))
            )
        return call

    async def _read_results_arg(self, stages: Sequence[str]) -> NotedValue:
        """Return the stages' results as a list, or a reference to them if they are too large."""
        inline_results: list[NotedValue] = []
        remaining_bytes = INLINE_BYTES_MAX // len(self.stage.added_args)
        async for job_result, note in self._iter_results(stages):
            inline_results.append(NotedValue(_to_builtins(job_result), note))
            remaining_bytes -= _measure_bytes(inline_results[-1].plain) + 1
            if remaining_bytes < 0:
                return NotedValue(results_by_name(stages), "")
        joined = join_results(inline_results)
        is_inline = len(joined.note) <= max(remaining_bytes, HEADERS_BYTES_MAX)
        return joined if is_inline else NotedValue(results_by_name(stages), "")

    def _iter_results(self, stages: Sequence[str]) -> AsyncIterator[NotedValue]:
        return noted_results(self.client, self.places.space, self.pipeline, stages)

    async def _iter_failures(self, collect: Collect) -> AsyncIterator[Failure]:
        """Yield the failures of the named stages, then those of all other stages that failed."""
        for stage in collect.stages:
            async for failure in self._iter_stage_failures(stage):
                yield failure
        # Truncate these failures, so that their number cannot make the alert job too large to run.
        remaining_bytes = CAUSES_BYTES_MAX
        for stage in (name for name in self.causes if name not in collect.stages):
            async for failure in self._iter_stage_failures(stage):
                remaining_bytes -= _measure_bytes(_to_builtins(failure))
                if remaining_bytes < 0:
                    yield Failure.of_stage(stage, self.causes[stage])
                    break
                yield failure

    def _iter_stage_failures(self, stage: str) -> AsyncIterator[Failure]:
        cause = self.causes.get(stage, "")
        return failures(self.client, self.places.space, self.pipeline, stage, cause)

    async def _read_added_args(self) -> dict[str, object]:
        """Read the arguments that the stage adds to its jobs: its inputs and the pipeline ID."""
        added_args: dict[str, object] = (
            {self.stage.id_arg: self.pipeline} if self.stage.id_arg else {}
        )
        notes: dict[str, str] = {}

        async def iter_inputs(arg: str, source: str) -> AsyncIterator[object]:
            async for job_result, note in self._iter_results((source,)):
                notes[arg] = note
                yield job_result

        for arg, source in self.stage.inputs.items():
            if not isinstance(source, str):
                added_args[arg], notes[arg] = await self._read_results_arg(source)
                continue
            inputs = await _collect_bounded(iter_inputs(arg, source))
            if len(inputs) > 1:
                detail = f"input {arg!r} takes one result, and stage {source} has {len(inputs)}"
                raise error_from(ErrorCode.INVALID_OPTION, detail)
            added_args[arg] = inputs[0] if inputs else None
        return with_argument_notes(added_args, notes)


def _with_args(calls: Calls, added_args: Mapping[str, object]) -> Calls:
    if not added_args:
        return calls
    extended = (msgspec.structs.replace(call, args={**call.args, **added_args}) for call in calls)
    return tuple(with_notes(call, notes_of(added_args)) for call in extended)


async def _iter_from[T](items: Sequence[T], first: int) -> AsyncIterator[T]:
    for item in items[first:]:
        yield item


async def _collect_bounded(items: AsyncIterator[object]) -> list[object]:
    """Collect results or failures into a list; raise Misuse once they cannot fit in a job."""
    collected_items: list[object] = []
    size_bytes = 0
    async for raw_item in items:
        collected_items.append(_to_builtins(raw_item))
        size_bytes += _measure_bytes(collected_items[-1])
        if len(collected_items) > COLLECTED_MAX or size_bytes > VALUE_BYTES_MAX:
            raise _build_too_large_error()
    return collected_items


def _to_builtins(value: object) -> object:
    return msgspec.to_builtins(value, builtin_types=(bytes,))


def _measure_bytes(plain: object) -> int:
    """Return the size of a value in the encoding that it needs."""
    return len(msgspec.json.encode(plain) if is_json(plain) else msgspec.msgpack.encode(plain))


def _build_too_large_error() -> Exception:
    detail = (
        f"it collects more than the {VALUE_BYTES_MAX} bytes or {COLLECTED_MAX} items that a job "
        "can take; restart it with id_arg instead of arg and failures_arg, and let the job read "
        "app.pipelines.results(id, stage) or .failures(id, stage) page by page"
    )
    return error_from(ErrorCode.VALUE_TOO_LARGE, detail)


@frozen
class Batch:
    """Some jobs to enqueue, and the progress of the stage afterwards.

    Attributes:
        stage: the progress of the stage afterwards.
        steps: the operations that enqueue the jobs.
        compare: the conditions for them.
        queues: the queues assumed to have no limit; see `Places.queue(Q).limit`.
        filled: all queues of these jobs.
    """

    stage: StageRun
    steps: tuple[TxnOp, ...]
    compare: tuple[Compare, ...]
    queues: tuple[str, ...]
    filled: tuple[str, ...] = ()


async def next_batch(
    pages: StagePages,
    at: StageRun,
    now_unix_ms: int,
    limited: Collection[str],
    tags: tuple[str, ...] = (),
    info: RunInfo | None = None,
    *,
    beside: Sequence[Batch] = (),
    decide: Decide = lambda _: None,
) -> Batch:
    """Return the next jobs of an open stage.

    Args:
        pages: the pages of the stage.
        at: the progress of the stage.
        now_unix_ms: the current time.
        limited: queues known to be under a limit as a whole.
        tags: further tags for each job.
        info: the run that each job belongs to.
        beside: the batches that are in the same transaction.
        decide: see `Decide`.

    Raises:
        Misuse: a job cannot be enqueued; the message says why.
    """
    group = group_of(pages.pipeline, pages.stage.name)
    space = pages.places.space
    feeds = pages.stage.feeds
    builder = _BatchBuilder(
        places=space,
        group=group,
        feeds=feeds,
        now_unix_ms=now_unix_ms,
        at=at,
        tags=tags,
        headers=run_headers(info),
        others=sum(len(batch.steps) + 1 for batch in beside),
        values_bytes=sum(_sum_value_bytes(batch.steps) for batch in beside),
    )
    cursor = at.cursor
    item_index = at.cursor.item
    async for name, calls in pages.lazily_after(cursor.page):
        async for call in calls(item_index):
            try:
                current_call = apply_changes_to_call(call, at.changes)
                fits = builder.add(current_call, current_call.queue in limited, decide(call))
            except Misuse as error:
                if pages.stage.collect is not None and error.code is ErrorCode.VALUE_TOO_LARGE:
                    raise _build_too_large_error() from None
                raise
            if not fits:
                return builder.batch(StageState.OPEN, Cursor(cursor.page, item_index))
            item_index += 1
        cursor = Cursor(name)
        item_index = 0
    return builder.batch(StageState.RUNNING, cursor)


@define
class _BatchBuilder:
    """Collects the operations that enqueue a stage's jobs, up to a transaction's limits.

    `others` is the number of operations that other batches add to the same transaction.
    """

    places: Places
    group: str
    feeds: tuple[str, ...]
    now_unix_ms: int
    at: StageRun
    tags: tuple[str, ...]
    headers: dict[str, str]
    others: int = 0
    jobs: int = 0
    values_bytes: int = 0
    steps: list[TxnOp] = field(factory=list)
    compare: dict[Compare, None] = field(factory=dict)
    queues: dict[str, None] = field(factory=dict)
    filled: dict[str, None] = field(factory=dict)

    def add(
        self, call: JobTemplate, queue_limited: bool, decision: StageNote | ItemRecord | None
    ) -> bool:
        """Add a job, or the result that it keeps; return False if it does not fit."""
        if isinstance(decision, ItemRecord):
            # The key is that of a job with a new ID, so the results stay in the order of the calls.
            key = (
                self.places.group_ended(self.group) + f"{call.queue}:{rank(call.priority)}".encode()
            )
            outcome = encode_outcome(outcome_of(decision, self.now_unix_ms))
            return self._add_txn(PendingTxn((), (ops.put(key, outcome, sequence=True),)))
        job = call.job(self.group, self.now_unix_ms, self.feeds)
        limits = limits_of(job, call.queue, queue_limited=queue_limited)
        job = msgspec.structs.replace(
            job,
            limits=limits,
            tags=(*job.tags, *(tag for tag in self.tags if tag not in job.tags)),
            headers=job.headers | self.headers,
            checked=self.at.checked,
            needs_hooks=not self.at.hooked,
            _stage_note=decision,
        )
        enqueue_txn = enqueue(self.places, call.queue, call.priority, job, self.now_unix_ms)
        if not self._add_txn(enqueue_txn):
            return False
        self.filled[call.queue] = None
        if not queue_limited:
            self.queues[call.queue] = None
        return True

    def _add_txn(self, enqueue_txn: PendingTxn) -> bool:
        size_bytes = _sum_value_bytes(enqueue_txn.ops)
        # The first job is always taken, or a large one would stop its stage for ever.
        if (self.jobs or self.others) and (
            self.others + len(self.steps) + len(self.filled) + len(enqueue_txn.ops) > OPS_MAX
            or self.values_bytes + size_bytes > VALUES_BYTES_MAX
        ):
            return False
        self.jobs += 1
        self.values_bytes += size_bytes
        self.steps += enqueue_txn.ops
        self.compare.update(dict.fromkeys(enqueue_txn.compare))
        return True

    def batch(self, state: StageState, cursor: Cursor) -> Batch:
        """Return the added jobs as a batch."""
        stage_run = self.at
        since_unix_ms = stage_run.since_unix_ms if state is stage_run.state else self.now_unix_ms
        stage = msgspec.structs.replace(
            stage_run,
            state=state,
            cursor=cursor,
            released=stage_run.released + self.jobs,
            since_unix_ms=since_unix_ms,
        )
        return Batch(
            stage, tuple(self.steps), tuple(self.compare), tuple(self.queues), tuple(self.filled)
        )


def _sum_value_bytes(steps: Sequence[TxnOp]) -> int:
    return sum(len(op.value) for op in steps if type(op) is Put)


def limit_reads(places: Places, queues: tuple[str, ...]) -> list[TxnOp]:
    """Build reads that show which queues have a limit, for use when a batch is rejected."""
    return [ops.get(places.queue(queue).limit) for queue in queues]
