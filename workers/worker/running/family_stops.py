"""Keeps a worker from starting the spawned jobs to which a stop applies; see `families.stops`."""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial

from coord.client import ops
from coord.client.retrying import until_answered
from coord.protocol.model import KeyValue
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.index import FamilyKeys
from coord.workers.jobs.families.membership import run_key_of
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.job import Job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.shared_spawns import Verdict, stop_member
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State
from coord.workers.worker.held_job import HeldJob, Phase
from coord.workers.worker.outage_log import warn
from coord.workers.worker.running.job_requests import Requests


class FamilyStops(Requests):
    """The stops of all families, for one session; `held` is a live view of its jobs."""

    def __init__(
        self, job_space: JobSpace, held: Collection[HeldJob], abort: Callable[[HeldJob, str], None]
    ) -> None:
        self._keys = FamilyKeys(job_space.places)
        super().__init__(job_space.client, self._keys.folder("stop"))
        self._job_space = job_space
        self._held = held
        self._abort = abort

    async def follow(
        self, withdraw: Callable[[HeldJob], bool], queue: Callable[[Sequence[HeldJob]], None]
    ) -> None:
        """Apply new stops to the jobs that wait in this worker, until cancelled.

        While the owners of a job are read, `withdraw` keeps it from starting; `queue` undoes that.
        """
        while True:
            await self._wait_for_changes()
            for held, request in [*self._iter_stopped(self._held)]:
                self._abort(held, request)
            shared_jobs = [
                held for held in self._held if _may_start(held) and self.needs_owners(held.job)
            ]
            if shared_jobs:
                withdrawn_jobs = [*filter(withdraw, shared_jobs)]
                await with_each(shared_jobs, self.check_owners)
                queue(withdrawn_jobs)

    def check(self, jobs: Iterable[HeldJob]) -> None:
        """Apply the known stops to newly claimed jobs, except those for `check_owners`."""
        if self.requests.keys:
            for held, request in self._iter_stopped(jobs):
                held.note_cancel_request(request)

    def needs_owners(self, job: Job) -> bool:
        """Tell whether a job's branch is stopped, but other callers may need the job."""
        stop = self._keys.find_stop_of(self.requests.keys, job)
        return stop is not None and self._keys.depends_on_owners(job, stop)

    async def check_owners(self, held: HeldJob) -> None:
        """Cancel an unstarted job if all its owners are stopped."""
        check = partial(self._check_owners, held)
        await until_answered(check, warn("cannot check whether a stopped job is still needed"))

    async def _check_owners(self, held: HeldJob) -> None:
        status = JobStatus(held.id, State.RUNNING, held.kv, held.job)
        while _may_start(held) and (stop := self._keys.find_stop_of(self.requests.keys, held.job)):
            verdict = await stop_member(self._job_space, status, stop)
            if verdict is Verdict.ASKED:
                self._abort(held, _encode_cancel_request(stop))
                return
            if verdict is Verdict.SPARED:
                if not run_key_of(held.job):
                    return
                held.pass_stops(stop.mod_revision)  # its spawns stay in the stopped branch
                continue
            is_claimed = ops.created(held.kv.key, "==", held.kv.create_revision)
            if not (await self._job_space.client.txn([is_claimed, ops.exists(stop.key)])).succeeded:
                return

    def _iter_stopped(self, jobs: Iterable[HeldJob]) -> Iterator[tuple[HeldJob, str]]:
        """Yield the jobs that must not start, each with a request to cancel it."""
        for held in jobs:
            stop = self._keys.find_stop_of(self.requests.keys, held.job)
            if stop and _may_start(held) and not self._keys.depends_on_owners(held.job, stop):
                yield held, _encode_cancel_request(stop)


def _may_start(held: HeldJob) -> bool:
    """Tell whether a stop can keep a job from starting. A durable function must run to undo."""
    is_waiting = held.phase in (Phase.WAITING, Phase.ASSIGNED) and held.cancel_reason is None
    return is_waiting and not held.job.is_durable


def _encode_cancel_request(stop: KeyValue) -> str:
    reason = stop.value.decode(errors="replace")
    return cause_codes.encode_cancel_request(reason, cause_codes.RUN_STOPPED)
