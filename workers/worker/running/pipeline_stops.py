"""Keeps a worker from starting jobs of pipelines that were cancelled or have failed.

A claimed job of a pipeline waits here for one read, which all jobs claimed meanwhile share. Stops
after that read arrive by watch; see `coord.workers.pipelines.stops`. Other jobs never come here.

A job that its stage does not list is cancelled: a user of one queue must not feed or fail the
pipelines of others.
"""

import asyncio
import math
from collections.abc import Callable, Collection

from coord.client.concurrency.tasks import first_of
from coord.client.retrying import until_answered
from coord.protocol.model import EventKind
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import PipelinePlaces, stage_of
from coord.workers.worker.held_job import Decision, End, HeldJob
from coord.workers.worker.outage_log import warn
from coord.workers.worker.running.job_requests import Requests
lazy from coord.workers.pipelines.stops import (
    Stop,
    failure_cause,
    read_notice,
    read_stops,
    stop_reads,
)


class PipelineStops(Requests):
    """The stops of pipelines, for one session of a worker."""

    def __init__(
        self,
        client: JobClient,
        places: Places,
        held: Collection[HeldJob],
        checked: Callable[[list[HeldJob]], None],
        cancel: Callable[[HeldJob, str], None],
    ) -> None:
        """Prepare; nothing is sent.

        Args:
            client: connection to the store.
            places: the keys of the space.
            held: all jobs that the worker holds; always up to date.
            checked: gets the jobs given to `check` back; stopped ones have a `cancel_reason`.
            cancel: cancels a job that was checked earlier, with an encoded request.
        """
        self._group_open = places.group_open
        self._places = PipelinePlaces(places)
        super().__init__(client, self._places.stops)
        self.has_checked = False
        """Whether this worker has had any job of a pipeline."""
        self._client = client
        self._held = held
        self._checked = checked
        self._cancel = cancel
        self._unchecked: list[HeldJob] = []
        self._stops_during_read: list[tuple[Stop, float]] = []
        """Stops that arrived while the current read is in flight, with their revisions."""
        self._wakeup = asyncio.Event()

    def check(self, held: HeldJob) -> None:
        """Queue a newly claimed job for a check of whether its pipeline has stopped."""
        self._unchecked.append(held)
        self._wakeup.set()

    @property
    def is_checking(self) -> bool:
        """Whether any job waits for its check."""
        return bool(self._unchecked)

    def take_unchecked(self) -> list[HeldJob]:
        """Remove and return the jobs that are still waiting for their check."""
        unchecked = self._unchecked
        self._unchecked = []
        return unchecked

    def on_decision(self, held: HeldJob, decision: Decision) -> None:
        """If `decision` fails the job's stage, stop the affected jobs here before it is stored."""
        if (stop := stop_by(held, decision)) is not None:
            self._apply_stop(stop, math.inf)

    async def follow(self) -> None:
        """Check jobs and follow the notices, until cancelled."""
        await first_of(self._run_checks(), self._follow_notices())

    async def _follow_notices(self) -> None:
        while True:
            for event in await self._wait_for_changes():
                if event.kind is EventKind.PUT:
                    self._apply_stop(read_notice(self._places, event.kv), event.kv.mod_revision)

    def _apply_stop(self, stop: Stop, revision: float) -> None:
        """Cancel the held jobs that a stop at `revision` applies to."""
        # The read in flight may be older than this stop, so keep the stop for its jobs.
        if self._unchecked:
            self._stops_during_read.append((stop, revision))
        for held in list(self._held):
            if _is_stopped(held, stop, revision):
                self._cancel(held, _encode_cancel_request(stop))

    async def _run_checks(self) -> None:
        while True:
            await self._wakeup.wait()
            self._wakeup.clear()
            await until_answered(self._check, warn("cannot check for stopped pipelines"))

    async def _check(self) -> None:
        """Read the stops for all unchecked jobs, mark the stopped ones, and pass all of them on."""
        unchecked = self._unchecked
        jobs = list(unchecked)
        job_stages = set(map(_pipeline_and_stage, jobs))
        pipelines = sorted({pipeline for pipeline, _ in job_stages})
        reads = (
            self._client.txn(success=stop_reads(self._places, pipeline_id))
            for pipeline_id in pipelines
        )
        keys = [self._group_open(held.job.group) + held.id.encode() for held in jobs]
        entries, replies = await asyncio.gather(
            read_keys(self._client, keys), asyncio.gather(*reads)
        )
        if unchecked is not self._unchecked:
            return  # `take_unchecked` removed the jobs during the read
        del unchecked[: len(jobs)]
        stops = self._stops_during_read
        self._stops_during_read = []
        stages = {}
        for pipeline, reply in zip(pipelines, replies, strict=True):
            stage_names = [stage for pipeline_id, stage in job_stages if pipeline_id == pipeline]
            stages[pipeline], stored_stops = read_stops(
                self._places, pipeline, range_replies(reply), stage_names
            )
            stops += ((stop, reply.revision) for stop in stored_stops)
        for held, entry in zip(jobs, entries, strict=True):
            pipeline, stage = _pipeline_and_stage(held)
            held.set_stage(stages[pipeline].get(stage))
            for stop, revision in stops:
                if held.cancel_reason is None and _is_stopped(held, stop, revision):
                    held.note_cancel_request(_encode_cancel_request(stop))
            if entry is None:
                held.set_stage(None)
                held.cancel(held.cancel_reason or "its pipeline does not know this job")
        self.has_checked = True
        self._checked(jobs)


def stop_by(held: HeldJob, decision: Decision) -> Stop | None:
    """Return the pipeline stop that `decision` causes; None if it causes none."""
    is_dead = isinstance(decision, End) and decision.ending.state is State.DEAD
    if not is_dead or held.stage is None or not held.stage.is_in_last_round:
        return None
    pipeline, stage = _pipeline_and_stage(held)
    return Stop(pipeline, failure_cause(stage, f"job {held.id} is dead"), stage)


def _encode_cancel_request(stop: Stop) -> str:
    return cause_codes.encode_cancel_request(stop.cause, cause_codes.PIPELINE_STOPPED)


def _is_stopped(held: HeldJob, stop: Stop, revision: float) -> bool:
    # A later claim may belong to a retry of the pipeline; its own read decides.
    if held.stage is None or held.token > revision:
        return False
    pipeline, stage = _pipeline_and_stage(held)
    return pipeline == stop.pipeline and stop.applies_to(stage, held.stage)


def _pipeline_and_stage(held: HeldJob) -> tuple[str, str]:
    """Return the pipeline ID and the stage name of a job; empty strings if it has none."""
    return stage_of(held.job.group) or ("", "")
