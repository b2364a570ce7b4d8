"""Keeps a worker from starting the spawned jobs of a run that was stopped.

A stop is one key, so it takes effect immediately, however many jobs wait. Whoever stops the run
then cancels those jobs; see `schedules.stop_runs`. That also asks the running ones to end, and
undoes durable functions. Jobs that other runs share are not stopped.
"""

from collections.abc import Callable, Collection, Iterable, Iterator

from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.run_jobs import SpawnedKeys
from coord.workers.jobs.run_info import is_shared_by_runs
from coord.workers.worker.held_job import HeldJob, Phase
from coord.workers.worker.running.job_requests import Requests


class RunStops(Requests):
    """The stopped runs, for one session; `held` is a live view of its jobs."""

    def __init__(
        self,
        client: JobClient,
        places: Places,
        held: Collection[HeldJob],
        abort: Callable[[HeldJob, str], None],
    ) -> None:
        self._keys = SpawnedKeys(places)
        super().__init__(client, self._keys.folder("stop"))
        self._held = held
        self._abort = abort

    async def follow(self) -> None:
        """Apply new stops to the jobs that wait in this worker, until cancelled."""
        while True:
            await self._wait_for_changes()
            for held, request in [*self._iter_stopped(self._held)]:
                self._abort(held, request)

    def check(self, jobs: Iterable[HeldJob]) -> None:
        """Apply the known stops to newly claimed jobs."""
        if self.requests.keys:
            for held, request in self._iter_stopped(jobs):
                held.note_cancel_request(request)

    def _iter_stopped(self, jobs: Iterable[HeldJob]) -> Iterator[tuple[HeldJob, str]]:
        """Yield the jobs that must not start, each with a request to cancel it."""
        for held in jobs:
            job = held.job
            stop = self.requests.keys.get(self._keys.stop(job._spawned_in))
            if stop is None or stop.mod_revision <= job._resumed_revision:
                continue
            is_waiting = (
                held.phase in (Phase.WAITING, Phase.ASSIGNED) and held.cancel_reason is None
            )
            if is_waiting and not (job.is_durable or is_shared_by_runs(job)):
                reason = stop.value.decode(errors="replace")
                yield held, cause_codes.encode_cancel_request(reason, cause_codes.RUN_STOPPED)
