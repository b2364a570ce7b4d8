"""Keeps a worker from starting the spawned jobs to which a stop applies; see `families.stops`."""

from collections.abc import Callable, Collection, Iterable, Iterator

from coord.workers.jobs.families.index import FamilyKeys
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.worker.held_job import HeldJob, Phase
from coord.workers.worker.running.job_requests import Requests


class FamilyStops(Requests):
    """The stops of all families, for one session; `held` is a live view of its jobs."""

    def __init__(
        self,
        client: JobClient,
        places: Places,
        held: Collection[HeldJob],
        abort: Callable[[HeldJob, str], None],
    ) -> None:
        self._keys = FamilyKeys(places)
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
            stop = self._keys.find_stop_of(self.requests.keys, held.job)
            is_waiting = (
                held.phase in (Phase.WAITING, Phase.ASSIGNED) and held.cancel_reason is None
            )
            if stop is not None and is_waiting and not held.job.is_durable:  # which must undo
                reason = stop.value.decode(errors="replace")
                yield held, cause_codes.encode_cancel_request(reason, cause_codes.RUN_STOPPED)
