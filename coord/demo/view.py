"""The state of the builds, from a mirror of all their keys. Pure functions."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Mapping

import msgspec
from attrs import Factory, frozen

from coord.client import ops
from coord.demo import keys
from coord.demo.pipeline import STAGES
from coord.protocol.model import KeyValue
from coord.recipes.progress import Progress
from coord.workers.jobs.job import JobId, JobOutcome, decode_outcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import PipelinePlaces, group_of
from coord.workers.pipelines.results import result_of
from coord.workers.pipelines.run import RUN_ENDED, Run, RunState, decode_run

_PLACES = Places(keys.ROOT)
_PIPELINES = PipelinePlaces(_PLACES)


@frozen
class Build:
    """One build.

    Attributes:
        id: the id of its pipeline.
        run: the progress of the pipeline.
        endings: the endings of its jobs, by stage.
    """

    id: str
    run: Run
    endings: dict[str, tuple[JobOutcome, ...]]

    @property
    def batches(self) -> int:
        """Number of batches; 0 until all are known."""
        scans = (outcome for outcome in self.endings["scan"] if outcome.state is State.DONE)
        return sum(msgspec.convert(result_of(outcome), int) for outcome in scans)

    @property
    def parsed(self) -> int:
        """Number of completed batches."""
        return len(self.endings["parse"])

    @property
    def jobs(self) -> tuple[JobOutcome, ...]:
        """The endings of all its ended jobs."""
        return tuple(*self.endings[stage] for stage in STAGES)

    @property
    def failure(self) -> str:
        """Why it cannot be completed; empty if it still can."""
        failed = self.run.state in RUN_ENDED and self.run.state is not RunState.DONE
        return f"build {self.id} {self.run.state.value}: {self.run.cause}" if failed else ""


@frozen
class View:
    """The state of everything.

    Attributes:
        builds: all builds, oldest first.
        builder: the elected builder; empty if there is none.
        members: the live workers, by name.
        held: number of jobs of the limited queue held by each worker.
        dead: the dead jobs.
        progress: progress reports, by job; that of the builder by its name.
        published: the published index, if there is one.
        publications: how often its key was written; more than once per build is an error.
        received: what each worker reported about its copy.
        versions: number of indexes that elected builders have published.
        done_by: the worker that has completed a job, by the id of the job.
    """

    builds: tuple[Build, ...]
    builder: str
    members: dict[str, keys.Member]
    held: Counter[str]
    dead: tuple[str, ...]
    progress: dict[str, Progress]
    published: keys.Published | None
    publications: int
    received: dict[str, keys.Received]
    versions: int = 0
    done_by: dict[str, str] = Factory(dict)

    @property
    def jobs(self) -> tuple[JobOutcome, ...]:
        """The endings of all ended jobs of all builds."""
        return tuple(*build.jobs for build in self.builds)

    @property
    def retries(self) -> int:
        """Number of attempts beyond the first, of all ended jobs."""
        return sum(max(outcome.attempt - 1, 0) for outcome in self.jobs)

    def taken_over(self, jobs: Iterable[JobId], worker: str) -> int:
        """Return how many of the `jobs` that `worker` held were completed by another worker.

        `retries` does not tell: a job that is lost before or just after its start loses no attempt.
        """
        return sum(self.done_by.get(job, worker) != worker for job in jobs)

    @property
    def failure(self) -> str:
        """Why the builds cannot be completed; empty if they still can."""
        if self.dead:
            return f"failed permanently: {', '.join(self.dead)}"
        return next((build.failure for build in self.builds if build.failure), "")

    @property
    def lost(self) -> int:
        """Number of jobs that did not succeed."""
        return sum(outcome.state is not State.DONE for outcome in self.jobs)

    @property
    def stale(self) -> int:
        """Number of results refused because the claim had ended, as counted by the workers."""
        return sum(received.stale for received in self.received.values())


def view_of(found: Mapping[bytes, KeyValue]) -> View:
    """Return the state of the builds from their keys."""
    ordered = sorted(found)

    def below(prefix: bytes) -> dict[str, KeyValue]:
        first, end = (bisect_left(ordered, key) for key in (prefix, ops.prefix_end(prefix)))
        return {key.removeprefix(prefix).decode(): found[key] for key in ordered[first:end]}

    published = found.get(keys.PUBLISHED)
    version = below(keys.OFFICE).get("result")
    builders = below(keys.BUILDERS)
    reports = below(_PLACES.progress) | builders
    held = (name.partition("/")[0] for name in below(_PLACES.queue(keys.QUEUE).held))
    runs = {
        name: run
        for prefix in (_PIPELINES.ended, _PIPELINES.live)
        for name, kv in below(prefix).items()
        if "/" not in name and (run := decode_run(kv.value)) is not None
    }

    def outcomes(build: str, stage: str) -> dict[str, JobOutcome]:
        kvs = below(_PLACES.group_ended(group_of(build, stage))).items()
        return {
            job: outcome for job, kv in kvs if (outcome := decode_outcome(kv.value)) is not None
        }

    ended = {(name, stage): outcomes(name, stage) for name in runs for stage in STAGES}
    return View(
        builds=tuple(
            Build(name, runs[name], {stage: tuple(ended[name, stage].values()) for stage in STAGES})
            for name in sorted(runs)
        ),
        builder=max(builders, key=lambda name: builders[name].create_revision, default=""),
        members={name: _read(kv, keys.Member) for name, kv in below(keys.MEMBERS).items()},
        held=Counter(held),
        dead=tuple(
            f"{queue}:{item}"
            for queue in (keys.QUEUE, keys.BUILD_QUEUE)
            for item in below(_PLACES.queue(queue).dead)
        ),
        progress={name: _read(kv, Progress) for name, kv in reports.items()},
        published=_read(published, keys.Published) if published else None,
        publications=published.version if published else 0,
        versions=version.version if version else 0,
        received={name: _read(kv, keys.Received) for name, kv in below(keys.RECEIVED).items()},
        done_by={
            job: outcome.worker
            for jobs in ended.values()
            for job, outcome in jobs.items()
            if outcome.state is State.DONE
        },
    )


def count_admitted(kvs: Mapping[bytes, KeyValue]) -> int:
    """Return the number of ready and running jobs of the limited queue."""
    queue = _PLACES.queue(keys.QUEUE)
    places = (queue.ready, queue.held)
    return sum(key.startswith(places) for key in kvs)


def _read[T](kv: KeyValue, kind: type[T]) -> T:
    return msgspec.json.decode(kv.value, type=kind)
