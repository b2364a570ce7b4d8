"""Cancels jobs and pipelines during a fault test, and checks that nothing begins after its stop."""

import asyncio
import contextlib
import math
import time
from collections import Counter, defaultdict
from collections.abc import Container, Mapping
from random import Random

from attrs import define

from coord import aio
from coord.errors import CoordError
from coord.protocol.model import Cause, Event, EventKind
from coord.recipes.parts.timer import WallTimer
from coord.workers.functions.call import Call
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.building.stages import listed
from coord.workers.pipelines.keys import PipelinePlaces, stage_of
from coord.workers.pipelines.spec import Pipeline, Stage
from coord.workers.pipelines.stops import read_notice
from coord.workers.pipelines.store import PipelineStore
from simulation.chaos.jobs import jobs
from simulation.chaos.jobs.checks import Effects
from simulation.jobs.job_keys import JobKey, Kind
from simulation.jobs.job_rules import Entry

PIPELINE_JOBS = 100
ROUND_S = 1.5
HEARD_MS_MAX = 2_000  # for a running worker to drop what it had claimed, even on a busy machine


@define
class _Claim:
    attempt: int
    worker: str
    first: int
    last: float = math.inf
    """The revision of its outcome; a worker that has lost its lease may not know that yet."""


class StopLog:
    """All claims, and the stops of jobs and pipelines by their ids."""

    def __init__(self, places: Places) -> None:
        self.live: set[str] = set()
        """Pipelines that have not ended."""
        self._places = PipelinePlaces(places)
        self._acknowledged: list[str] = []
        self._ended: set[str] = set()
        self._claims: dict[JobId, list[_Claim]] = defaultdict(list)
        self._revisions: dict[str, int] = {}
        self._known_unix_ms: dict[str, int] = {}
        self._counts: Counter[str] = Counter()

    def started(self, pipeline_id: str) -> None:
        """Note that the start of a job or pipeline was acknowledged."""
        self._acknowledged.append(pipeline_id)

    def stopped(self, pipeline_id: str, how: str, unix_ms: int) -> None:
        """Note that a stop is known; the first time counts."""
        if pipeline_id not in self._known_unix_ms:
            self._known_unix_ms[pipeline_id] = unix_ms
            self._counts[how] += 1

    def take(self, event: Event, job_key: JobKey | None, now_unix_ms: int) -> None:
        """Add one change of the store."""
        kv = event.kv
        places = self._places
        if job_key is not None:
            self._take_job(event, job_key)
        elif event.kind is not EventKind.PUT:
            return
        elif kv.key.startswith(places.stops):
            stop = read_notice(places, kv)
            self._revisions.setdefault(stop.pipeline, kv.mod_revision)
            self.stopped(
                stop.pipeline, f"pipelines {'failed' if stop.stage else 'cancelled'}", now_unix_ms
            )
        elif kv.key.startswith(places.specs):
            self.live.add(kv.key.removeprefix(places.specs).decode())
        elif kv.key.startswith(places.ended):
            pipeline_id = kv.key.removeprefix(places.ended).decode()
            self.live.discard(pipeline_id)
            self._ended.add(pipeline_id)

    def _take_job(self, event: Event, job_key: JobKey) -> None:
        kv = event.kv
        if event.kind is EventKind.DELETE:
            if job_key.kind is Kind.HELD and event.cause is not Cause.GIVEN_BACK:
                self._claims[job_key.job][-1].last = kv.mod_revision
        elif job_key.kind is Kind.HELD and (job := decode_job(kv.value)) is not None:
            self._claims[job_key.job].append(
                _Claim(job.tries + kv.claims, job_key.of, kv.mod_revision)
            )
        elif job_key.kind in (Kind.CANCEL, Kind.DONE):
            self._revisions.setdefault(job_key.job, kv.mod_revision)
            if job_key.kind is Kind.DONE:
                self._ended.add(job_key.job)

    def verify(
        self, entries: Mapping[JobId, Entry], effects: Effects, frozen: Container[str]
    ) -> tuple[Counter[str], list[str]]:
        """Return counters and errors; `frozen` are workers that could not hear for a while."""
        unfinished = [
            f"{pipeline_id} has not ended"
            for pipeline_id in self._acknowledged
            if pipeline_id not in self._ended
        ]
        counts = self._counts.copy()
        late_ms = []
        violations = []
        for job_id, entry in entries.items():
            pipeline_id, _ = stage_of(entry.job.group) or (job_id, "")
            if pipeline_id not in self._known_unix_ms:
                continue
            revision = self._revisions.get(pipeline_id, 0)
            known_unix_ms = self._known_unix_ms[pipeline_id]
            claims = self._claims[job_id]
            holders = {
                claim.attempt: claim.worker
                for claim in claims
                if claim.first < revision < claim.last
            }
            counts["stopped jobs that never began"] += job_id not in effects.begun
            for attempt, unix_ms in effects.begun.get(job_id, ()):
                if (after_ms := unix_ms - known_unix_ms) <= 0:
                    continue
                # A late start is excused if its worker held the claim at the stop, and could not
                # have learned of the stop yet.
                if attempt in holders and (after_ms < HEARD_MS_MAX or holders[attempt] in frozen):
                    late_ms.append(after_ms)
                else:
                    violations.append(
                        f"job {job_id} began {after_ms} ms after the stop of {pipeline_id}"
                    )
        counts["begun in spite of a stop"] = len(violations)
        counts["begun before their worker heard the stop"] = len(late_ms)
        counts["begun before their worker heard, ms late, max"] = max(late_ms, default=0)
        return counts, unfinished + violations


async def start_and_stop(client: aio.Client, log: StopLog, seed: int, until_s: float) -> None:
    """Start pipelines and jobs and stop them as they run, until a time of the monotonic clock."""
    rng = Random(f"{seed} stops")
    timer = WallTimer()
    store = JobStore(client)
    pipelines = PipelineStore(client)
    while time.monotonic() < until_s:
        await asyncio.sleep(rng.uniform(0, ROUND_S))
        # What is not acknowledged is judged by what the store shows.
        with contextlib.suppress(CoordError):
            fails = rng.random() < 0.3
            log.started(pipeline_id := await pipelines.start(_pipeline(rng, fails=fails)))
            single = jobs.work.options(priority=6).call(jobs.NO_NUMBER, sleep_ms=20, failures=5)
            new = single.new_job(timer.now_unix_ms())
            log.started(job_id := await store.enqueue(new.queue, new.job, new.priority))
            await asyncio.sleep(rng.uniform(0, ROUND_S / 3))
            await store.cancel(job_id)
            log.stopped(job_id, "jobs cancelled", timer.now_unix_ms())
            if not fails:
                await pipelines.cancel(pipeline_id)
                log.stopped(pipeline_id, "pipelines cancelled", timer.now_unix_ms())


def _pipeline(rng: Random, *, fails: bool) -> Pipeline:
    """Return a pipeline whose jobs overtake the others, so that it runs when it is stopped."""
    calls: list[Call[object]] = [
        jobs.work.options(priority=5, limits=(jobs.LIMIT,) if rng.random() < 0.2 else ()).call(
            jobs.NO_NUMBER, sleep_ms=rng.choice((0, 20, 100))
        )
        for _ in range(PIPELINE_JOBS)
    ]
    if fails:
        calls[PIPELINE_JOBS // 4] = jobs.hopeless.options(priority=5, max_attempts=1).call(
            jobs.NO_NUMBER
        )
    return Pipeline("stopped", (Stage("work", listed(*calls)),))
