"""Reads the results and failures of a stage's jobs from the data of the pipeline, in pages.

They exist until the pipeline is deleted, which may be longer than a job's own `result_ttl_ms`.

The list for `failures_arg`:

- A stage can fail without a failed job, for example because its jobs cannot be enqueued. Its
  `Failure` has the `stage` and the `cause`, and an empty `job`.
- For stages that `collect` does not name, the list has at most 128 KiB of failed jobs. If a stage
  has more, one `Failure` with an empty `job` stands for the rest.
- Jobs that were cancelled because the pipeline stopped are omitted.
- With codecs, `args` are decoded, unless the application lacks their key. With encryption, the
  `cause` names only the class of the exception.
"""

import heapq
import math
from collections.abc import AsyncIterator, Sequence
from functools import partial

import msgspec

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import Pages, ask
from coord.workers.codecs.chain import RESULT, Codecs, run_without_blocking
from coord.workers.codecs.failures import decode_failure
from coord.workers.codecs.type_notes import check_result_kept
from coord.workers.jobs.calls.result_references import named_results
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.fields.type_notes import NotedValue, with_argument_notes
from coord.workers.jobs.job import (
    Job,
    JobId,
    JobOutcome,
    decode_job,
    decode_outcome,
    encode_outcome,
)
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import group_of, stage_of
from coord.workers.pipelines.passed_types import join_results
from coord.workers.pipelines.result_pages import iter_paged_items, pages_prefix

PAGE_OUTCOMES = 64
PAGE_FAILURES = 1000
_NUMBER_CHARS = 20


class Failure(msgspec.Struct, frozen=True):
    """A job of a pipeline that did not succeed, or the failure of a stage that no job explains.

    For the latter, such as jobs that could not be enqueued, `job`, `name` and `args` are empty and
    `state` is DEAD.

    Attributes:
        stage: the name of its stage.
        job: its id, by which its whole record is found.
        name: the name of its function.
        args: its arguments in plain form; empty if the job was purged.
        state: DEAD, EXPIRED or CANCELLED.
        cause: the reason in one line, such as the exception.
    """

    stage: str
    job: str
    name: str
    args: dict[str, object]
    state: State
    cause: str

    @classmethod
    def of_stage(cls, stage: str, cause: str) -> Failure:
        """Return the failure of a stage as a whole."""
        return cls(stage, "", "", {}, State.DEAD, cause)


async def endings(
    client: KeyStore,
    places: Places,
    pipeline: str,
    stage: str,
    after: str = "",
    state: State | None = None,
    *,
    until_revision: float = math.inf,
) -> AsyncIterator[tuple[str, JobOutcome]]:
    """Yield each finished job's ID and outcome, ordered by queue, priority and arrival.

    Args:
        client: connection to the store.
        places: the keys of the space.
        pipeline: the id of the pipeline.
        stage: the name of the stage.
        after: the job id to continue after.
        state: only outcomes in this state, filtered by the store; None for all.
        until_revision: only outcomes that were stored by then.
    """
    prefix = places.group_ended(group_of(pipeline, stage))
    end = ops.prefix_end(prefix)
    start = prefix + after.encode() + (b"\0" if after else b"")
    limit = PAGE_OUTCOMES
    value_prefix = b""
    if state is not None:
        limit = PAGE_FAILURES
        value_prefix = encode_outcome(JobOutcome(state, "")).partition(b",")[0]
    async for reply in Pages(client, start, end, limit=limit, value_prefix=value_prefix):
        for kv in reply.kvs:
            outcome = decode_outcome(kv.value)
            if outcome and state in (None, outcome.state) and kv.mod_revision <= until_revision:
                yield _parse_job_id(kv, prefix), outcome


async def successes(
    client: KeyStore, places: Places, pipeline: str, stage: str, after: str = ""
) -> AsyncIterator[tuple[str, JobOutcome, int]]:
    """Yield the ID, outcome and outcome revision of a stage's jobs that have a result.

    Jobs come in enqueue order, starting after the sequence number `after`; see `number_of`.
    """
    prefix = places.group_ended(group_of(pipeline, stage))
    async for kv in _merge_by_sequence(client, await _read_ordered_prefixes(client, prefix), after):
        outcome = decode_outcome(kv.value)
        if outcome is not None and outcome.state is State.DONE and not outcome.skipped:
            yield _parse_job_id(kv, prefix), outcome, kv.mod_revision


def number_of(job: str) -> str:
    """Return the sequence number at the end of a job ID, which sorts in enqueue order."""
    return job[-_NUMBER_CHARS:]


async def is_mixed(client: KeyStore, places: Places, pipeline: str, stage: str) -> bool:
    """Tell whether a stage's finished jobs span several queues or priorities.

    If they do, key order (`endings`) may differ from enqueue order (`successes`).
    """
    return (
        len(await _read_ordered_prefixes(client, places.group_ended(group_of(pipeline, stage)))) > 1
    )


async def _read_ordered_prefixes(client: KeyStore, prefix: bytes) -> list[bytes]:
    """Return one key prefix for each queue and priority that has outcomes under `prefix`."""
    prefixes: list[bytes] = []
    start = prefix
    end = ops.prefix_end(prefix)
    while kv := only(await ask(client, ops.get(start, range_end=end, limit=1, keys_only=True))):
        prefixes.append(max(prefix, kv.key[:-_NUMBER_CHARS]))
        start = max(ops.prefix_end(prefixes[-1]), ops.key_after(kv.key))
    return prefixes


async def _merge_by_sequence(
    client: KeyStore, prefixes: list[bytes], after: str
) -> AsyncIterator[KeyValue]:
    """Yield the keys under several prefixes in enqueue order, after the number `after`."""
    readers = [
        Pages(
            client,
            ops.key_after(prefix + after.encode()),
            ops.prefix_end(prefix),
            limit=PAGE_OUTCOMES,
            most=max(PAGE_OUTCOMES, PAGE_FAILURES // len(prefixes)),
        )
        for prefix in prefixes
    ]
    heap: list[tuple[bytes, int, bool, KeyValue]] = []

    async def read_next_page(reader_index: int) -> None:
        page = await anext(readers[reader_index], None)
        kvs = page.kvs if page else ()
        for kv in kvs:
            heapq.heappush(heap, (kv.key[-_NUMBER_CHARS:], reader_index, kv is kvs[-1], kv))

    for reader_index in range(len(prefixes)):
        await read_next_page(reader_index)
    while heap:
        _, reader_index, is_last, kv = heapq.heappop(heap)
        yield kv
        if is_last:
            await read_next_page(reader_index)


async def results(
    client: KeyStore, places: Places, pipeline: str, stage: str, codecs: Codecs | None = None
) -> AsyncIterator[object]:
    """Yield the results of a stage's successful jobs in enqueue order, including None.

    Raises:
        NotKept: the next result would have arrived changed.
    """

    def decode(outcome: JobOutcome, stored: object) -> object:
        plain = stored if codecs is None else codecs.decode(outcome.name, RESULT, stored)
        check_result_kept(codecs, outcome, plain)
        return plain

    async for job, outcome, _ in successes(client, places, pipeline, stage):
        stored = await read_whole_result(client, places, group_of(pipeline, stage), job, outcome)
        yield await run_without_blocking(codecs, partial(decode, outcome, stored))


async def read_referenced_results(client: KeyStore, places: Places, job: Job) -> dict[str, object]:
    """Read the stage results that a job's placeholder arguments refer to, by argument."""
    pipeline, _ = stage_of(job.group) or ("", "")
    lists = {
        arg: join_results([each async for each in noted_results(client, places, pipeline, stages)])
        for arg, stages in named_results(job).items()
    }
    notes = {arg: noted.note for arg, noted in lists.items() if noted.note}
    return with_argument_notes({arg: noted.plain for arg, noted in lists.items()}, notes)


async def noted_results(
    client: KeyStore, places: Places, pipeline: str, stages: Sequence[str]
) -> AsyncIterator[NotedValue]:
    """Yield the results that stages pass on to a later stage, each with its type note."""
    for stage in stages:
        group = group_of(pipeline, stage)
        async for job, outcome, _ in successes(client, places, pipeline, stage):
            job_result = await read_whole_result(client, places, group, job, outcome)
            yield NotedValue(job_result, outcome._type_note)


async def failures(
    client: KeyStore, places: Places, pipeline: str, stage: str, cause: str = ""
) -> AsyncIterator[Failure]:
    """Yield the dead, expired and cancelled jobs of a stage, except those its pipeline stopped.

    `cause` is why the stage has failed, if it has. It comes last, unless it names one of the jobs.
    """
    for state in (State.DEAD, State.EXPIRED, State.CANCELLED):
        async for name, outcome in endings(client, places, pipeline, stage, state=state):
            if cause_codes.code_of(outcome) == cause_codes.PIPELINE_STOPPED:
                continue
            yield await read_failure(
                client=client,
                places=places,
                pipeline=pipeline,
                stage=stage,
                name=name,
                outcome=outcome,
            )
            cause = "" if name in cause else cause
    if cause:
        yield Failure.of_stage(stage, cause)


async def read_failure(
    client: KeyStore, places: Places, pipeline: str, stage: str, name: str, outcome: JobOutcome
) -> Failure:
    """Return the failure of the job with the id `name`, including its arguments."""
    job_id = JobId.parse(name)
    dead_key = places.queue(job_id.queue).dead + job_id.item.encode()
    kept_key = places.group_kept(group_of(pipeline, stage)) + name.encode()
    kv = only(await client.get(dead_key if outcome.state is State.DEAD else kept_key))
    job = None if kv is None else decode_job(kv.value)
    args = {} if job is None else job.args
    return Failure(
        stage=stage,
        job=name,
        name=outcome.name,
        args=args,
        state=outcome.state,
        cause=headline(outcome.cause),
    )


async def decode_failure_args(failure: Failure, codecs: Codecs | None) -> Failure:
    """Return a failure with its job's arguments decoded by the codecs, if there are any."""
    if codecs is None:
        return failure
    fields = msgspec.structs.asdict(failure)
    return Failure(**await run_without_blocking(codecs, partial(decode_failure, codecs, fields)))


async def read_whole_result(
    client: KeyStore, places: Places, group: str, job: str, outcome: JobOutcome
) -> object:
    """Return the result of a job of a stage, also if it is stored in pages."""
    if not outcome.pages:
        return result_of(outcome)
    prefix = pages_prefix(places, group, job, outcome.token)
    return [item async for item in iter_paged_items(client, prefix, outcome)]


def result_of(ending: JobOutcome) -> object:
    """Decode the JSON or msgpack result in a job outcome that has no result pages."""
    if ending.result_msgpack:
        return msgspec.msgpack.decode(ending.result_msgpack)
    return msgspec.json.decode(ending.result)


def _parse_job_id(kv: KeyValue, prefix: bytes) -> str:
    return kv.key.removeprefix(prefix).decode(errors="replace")
