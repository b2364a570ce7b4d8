"""Names the work that waits for failing jobs, and the option that would declare their error.

A job without retry options holds up that work for six hours. The doctor, the alerts, the console,
`coord job show` and the test kit all show this report, from the job's fifth failure.

The cost does not depend on how many jobs fail or wait. Callers pass a sample of the jobs, waiting
jobs are only counted, and a reader examines the gates of at most `PIPELINES_MAX` pipelines, once.
Work that waits for a job's waiting parent counts too, for `GENERATIONS_MAX` generations.
A role that is limited to some queues gets a report without the parts that it cannot read.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from attrs import frozen

from coord.client import ops
from coord.recipes.parts.call_failures import may_name_outage
from coord.recipes.parts.paging import read_each, read_keys
from coord.workers.errors import UnknownPipeline
from coord.workers.gates.conditions import Condition, Drained, store_leaves
from coord.workers.gates.store import GateStore
from coord.workers.jobs.calls import order
from coord.workers.jobs.calls.checks import ATTEMPTS_DEFAULT
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.names import ORDER_LIMITS, STANDBY_KEYS
from coord.workers.jobs.fields.tracebacks import headline, origin
from coord.workers.jobs.job import Attempt, Job, JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import unique_of
from coord.workers.jobs.lifecycle import attempts, standbys, unanswered
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.error_kinds import is_retrying, last_failure
from coord.workers.jobs.operations.last_attempts import advise_giving_up
from coord.workers.jobs.operations.purge import find_readable
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.states import ENDED
from coord.workers.pipelines.keys import stage_of
from coord.workers.pipelines.run import Run, StageState, first_waiting
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.schedule import Overlap
from coord.workers.schedules.store import ScheduleStore

PIPELINES_MAX = 100
GENERATIONS_MAX = 5
NAMED_MAX = 3  # of each kind of waiting work; the others are counted
_EXCEPTION = re.compile(r"(?:.*<locals>\.|__main__\.)?(?P<name>(?:\w+\.)*\w+)(?::|$)")
_UNDECLARABLE = ("Retry", "ExceptionGroup", "Exception")  # their class says nothing about the input


@frozen
class BlockedWork:
    """The report on some failing jobs of one function.

    Attributes:
        job: the first of those jobs that holds up work of its own; otherwise the first one.
        waiting: the work that waits, such as "2 jobs with order key account.7".
        safe_waiting: the same without order keys, which are made from arguments.
        declaration: the code with which the error of `job` would end it sooner.
    """

    job: JobId
    waiting: tuple[str, ...]
    safe_waiting: tuple[str, ...]
    declaration: str

    def describe(self, *, is_safe: bool = False) -> str:
        """Return the report without its command. With `is_safe`, it has no user data."""
        waiting = self.safe_waiting if is_safe else self.waiting
        clauses = [f"this holds up {', '.join(waiting)}"] if waiting else []
        return "; ".join((*clauses, self.advice))

    @property
    def advice(self) -> str:
        """The advice to declare the error."""
        return f"if the error means a bad input, declare that with {self.declaration}"

    @property
    def remedy(self) -> str:
        """The advice to end the retries."""
        return advise_giving_up(self.job)


def keeps_failing(job: Job) -> bool:
    """Tell whether an unfinished job, or its step, has failed five times and will be retried."""
    is_retried = is_retrying(attempts.released(job)) and not unanswered.needs_person(job)
    return is_retried and _get_failure(job).number >= ATTEMPTS_DEFAULT


class BlockedWorkReader:
    """Reads reports. It keeps the gates that it has read, so use it for one moment only."""

    def __init__(self, job_space: JobSpace) -> None:
        self._job_space = job_space
        self._pipelines = PipelineStore(job_space)
        self._gates_by_queue: Mapping[str, list[str]] | None = None

    async def read_one(self, status: JobStatus) -> BlockedWork | None:
        """Return the report on one job; None unless it keeps failing."""
        is_unfinished = status.state not in ENDED
        return await self.read({status.id: status.job}) if status.job and is_unfinished else None

    async def read(self, sample: Mapping[JobId, Job]) -> BlockedWork | None:
        """Return the report on unfinished jobs; None if none of them keeps failing."""
        jobs = {job_id: job for job_id, job in sample.items() if keeps_failing(job)}
        if not jobs:
            return None
        lines: dict[str, tuple[JobId, int]] = {}
        holders: list[JobId] = []
        stages: dict[str, JobId] = {}
        schedules: dict[str, JobId] = {}
        parents, ancestors = await self._find_ancestors(jobs)
        stalled = jobs | ancestors
        with if_permitted():
            lines = await self._count_lines(stalled)
        with if_permitted():
            holders = await self._find_awaited_holders(jobs)
        with if_permitted():
            stages, schedules = await self._find_runs(stalled)
        gates_by_queue = await self._read_gates()
        queues = sorted({job_id.queue for job_id in stalled})
        gates = [*dict.fromkeys([*gates_by_queue.get(queue, ()) for queue in queues])]
        others = [
            *_shorten([f"the parent job {parent}" for parent in parents], "parent jobs"),
            *([f"{_count_jobs(len(holders))} with the same unique key"] if holders else ()),
            *_shorten([*stages], "stages"),
            *_shorten([f"later runs of schedule {name}" for name in schedules], "schedules"),
            *_shorten(gates, "gates"),
        ]
        by_key = [_describe_line(limit, count) for limit, (_, count) in lines.items()]
        total = sum(count for _, count in lines.values())
        blockers = (
            *(job_id for job_id, _ in lines.values()),
            *parents.values(),
            *holders,
            *(stages | schedules).values(),
        )
        job_id = next((blocker for blocker in blockers if blocker in jobs), next(iter(jobs)))
        return BlockedWork(
            job=job_id,
            waiting=(*_shorten(by_key, "order keys"), *others),
            safe_waiting=(*([f"{_count_jobs(total)} with an order key"] if total else ()), *others),
            declaration=_build_declaration(jobs[job_id]),
        )

    async def _count_lines(self, jobs: Mapping[JobId, Job]) -> dict[str, tuple[JobId, int]]:
        """Return, by the limit of an order key, its first job and the number behind that."""
        places = self._job_space.places
        heads = {
            limit: job_id
            for job_id, job in jobs.items()
            if (limit := order.order_limit(job)) and order.width_of(limit) == 1
        }
        reads = [
            ops.get(
                ops.key_after(order.line_key(places, limit, job_id)),
                range_end=ops.prefix_end(places.line(limit)),
                count_only=True,
            )
            for limit, job_id in heads.items()
        ]
        replies = zip(heads.items(), await read_each(self._job_space.client, reads), strict=True)
        return {limit: (job_id, reply.count) for (limit, job_id), reply in replies if reply.count}

    async def _find_awaited_holders(self, jobs: Mapping[JobId, Job]) -> list[JobId]:
        """Return the jobs for which a `keep` call waits."""
        places = self._job_space.places
        reads = {
            job_id: ops.get(places.unique(STANDBY_KEYS + job.unique), prefix=True, count_only=True)
            for job_id, job in jobs.items()
            if standbys.is_failing_holder(job, _get_failure(job).number)
        }
        replies = await read_each(self._job_space.client, [*reads.values()])
        return [job_id for job_id, reply in zip(reads, replies, strict=True) if reply.count]

    async def _find_ancestors(
        self, jobs: Mapping[JobId, Job]
    ) -> tuple[dict[JobId, JobId], dict[JobId, Job]]:
        """Return the `_find_parents` of several generations, and those of them that can be read."""
        parents: dict[JobId, JobId] = {}
        ancestors: dict[JobId, Job] = {}
        generation = jobs
        with if_permitted():
            for _ in range(GENERATIONS_MAX):
                found = await self._find_parents(generation)
                parents |= {parent: found[parent] for parent in found if parent not in parents}
                statuses = find_readable(self._job_space, found)
                generation = {status.id: status.job async for status in statuses if status.job}
                ancestors |= generation
        return parents, ancestors

    async def _find_parents(self, jobs: Mapping[JobId, Job]) -> dict[JobId, JobId]:
        """Return the durable functions that are waiting for one of the jobs, with that child."""
        children = defaultdict[JobId, list[JobId]](list)
        for job_id, job in jobs.items():
            if job.has_parent and job.origins:
                children[JobId.parse(job.origins[-1])].append(job_id)
        places = self._job_space.places
        keys = [FlowKeys(places, parent).awaited for parent in children]
        waits = zip(children.items(), await read_keys(self._job_space.client, keys), strict=True)
        return {
            parent: child
            for (parent, own_children), wait in waits
            for child in reversed(own_children)
            if wait and child.encode() in wait.value
        }

    async def _find_runs(
        self, jobs: Mapping[JobId, Job]
    ) -> tuple[dict[str, JobId], dict[str, JobId]]:
        """Return the stages that cannot end, and the schedules whose turn is taken, with a job."""
        members: dict[tuple[str, str], JobId] = {}
        turns: dict[str, JobId] = {}
        for job_id, job in jobs.items():
            if stage := stage_of(job.group):
                members.setdefault(stage, job_id)
            elif job._patience_end_unix_ms and keeps_failing(job):
                continue  # its own retries end before the next run, but not those of a child
            elif (info := run_of(job)) and job.unique == unique_of(info.schedule):
                turns.setdefault(info.schedule, job_id)
        pipelines = [*dict.fromkeys(pipeline for pipeline, _ in members)]
        runs = dict(zip(pipelines, await with_each(pipelines, self._read_run), strict=True))
        stages = {}
        for (pipeline, stage_name), job_id in members.items():
            if (run := runs[pipeline]) is None:
                continue
            stages[_describe_stage(stage_name, pipeline, run)] = job_id
            if run.schedule and not run.may_overlap:
                turns.setdefault(run.schedule, job_id)
        verdicts = zip(turns.items(), await with_each([*turns], self._waits_for_turn), strict=True)
        return stages, dict(turn for turn, waits in verdicts if waits)

    async def _read_run(self, pipeline: str) -> Run | None:
        with suppress(UnknownPipeline):
            return await self._pipelines.status(pipeline)
        return None

    async def _waits_for_turn(self, name: str) -> bool:
        listed = await ScheduleStore(self._job_space).get(name)
        return listed is not None and listed.schedule.overlap not in (
            Overlap.ALLOW,
            Overlap.CANCEL_OLD,
        )

    async def _read_gates(self) -> Mapping[str, list[str]]:
        """Return, by queue, the closed gates of queues and stages that wait for it to drain."""
        if self._gates_by_queue is None:
            conditions: list[tuple[str, Condition | None]] = []
            with if_permitted():
                gates = await GateStore(self._job_space).list()
                conditions += (
                    (f"gate {gate.name}", gate.condition)
                    for gate, state in gates
                    if not state.is_open
                )
            with if_permitted():
                runs = await self._pipelines.list(limit=PIPELINES_MAX)
                conditions += (*each for each in await with_each(runs, self._read_stage_gates))
            self._gates_by_queue = _index_by_drained_queue(conditions)
        return self._gates_by_queue

    async def _read_stage_gates(self, live: tuple[str, Run]) -> list[tuple[str, Condition | None]]:
        pipeline, run = live
        if all(stage.state is not StageState.WAITING for stage in run.stages.values()):
            return []
        with suppress(UnknownPipeline):
            spec = await self._pipelines.spec(pipeline)
            return [
                (f"the gate of {_describe_stage(name, pipeline, run)}", spec.stage(name).gate)
                for name in sorted(first_waiting(spec, run))
            ]
        return []


def _index_by_drained_queue(
    conditions: Iterable[tuple[str, Condition | None]],
) -> dict[str, list[str]]:
    by_queue = defaultdict[str, list[str]](list)
    for name, condition in conditions:
        for leaf in store_leaves(condition):
            if isinstance(leaf, Drained):
                by_queue[leaf.queue].append(name)
    return by_queue


def _get_failure(job: Job) -> Attempt:
    return last_failure(attempts.released(job))  # a running attempt has not failed yet


def _build_declaration(job: Job) -> str:
    """Return the option that ends a job's retries sooner. That of a function covers its steps."""
    failure = _get_failure(job)
    is_exception = failure is job.failed_step or origin(failure.cause)
    exception = _EXCEPTION.match(headline(failure.cause)) if is_exception else None
    name = exception["name"] if exception else "Exception"
    class_name = name.rpartition(".")[2]
    # Declaring the class of an outage would make all jobs fail permanently in the next one.
    if class_name in _UNDECLARABLE or may_name_outage(class_name):
        return "raise NoRetry(...)"
    return f"no_retry_for=[{name}]"


def _describe_stage(stage: str, pipeline: str, run: Run) -> str:
    return f"stage {stage} of pipeline {run.name} ({pipeline})"


def _describe_line(limit: str, count: int) -> str:
    key = limit.removeprefix(ORDER_LIMITS)
    if key.startswith(order.FAN_OUT_KEYS):
        return f"{_count_jobs(count)} of its fan-out"
    if order.is_partition_limit(limit):
        return f"{_count_jobs(count)} of its partition"
    return f"{_count_jobs(count)} with order key {key}"


def _count_jobs(count: int) -> str:
    return "1 job" if count == 1 else f"{count:,} jobs"


def _shorten(names: Sequence[str], plural: str) -> list[str]:
    if len(names) <= NAMED_MAX + 1:
        return [*names]
    return [*names[:NAMED_MAX], f"at least {len(names) - NAMED_MAX} more {plural}"]
