"""Applies requests to cancel to the jobs that a worker holds.

A durable function that has begun is asked to undo its work, unless its pipeline only stops it. Any
other job is aborted. A job whose tag is being cancelled is postponed; see `tag_cancellation`.
"""

from collections.abc import Callable, Collection, Iterable

from coord.workers.flows.recorder import Recorder
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.keys import POSTPONED_TAGS
from coord.workers.jobs.lifecycle.durable import UNDO, decode_user_action, mark_of
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.held_job import (
    Defer,
    Fetched,
    HeldJob,
)
from coord.workers.worker.running.job_requests import CancelRequests

POSTPONED_MS = 10_000  # so long that the cancellation usually reaches a job before its next claim


class Canceller:
    """Decides between undoing and aborting; `held` is a live view of the worker's jobs."""

    def __init__(
        self,
        *,
        requests: CancelRequests,
        held: Collection[HeldJob],
        pool: ChildPool,
        recorder: Recorder,
        abort: Callable[[HeldJob, str], None],
        check_again: Callable[[HeldJob], None],
    ) -> None:
        self._cancels = requests
        self._held = held
        self._pool = pool
        self._recorder = recorder
        self._abort = abort
        self._check_again = check_again

    async def run(self) -> None:
        """Apply requests as they arrive, until cancelled."""
        while True:
            if requests := await self._cancels.new_requests():
                # Only the newest claim counts: the outcomes of earlier claims of the same job are
                # already on their way.
                newest_by_id: dict[str, HeldJob] = {held.id: held for held in self._held}
                for job, request in requests:
                    if (held := newest_by_id.get(job.removeprefix(UNDO))) is not None:
                        self._on_request(held, request, is_undo=job.startswith(UNDO))
                if any(job.startswith(POSTPONED_TAGS) for job, _ in requests):
                    for held in [*filter(self._cancels.postpones, self._held)]:
                        self._check_again(held)

    def postpone(self, held: HeldJob, now_unix_ms: int) -> Defer | None:
        """Return the delay of a job whose tag is being cancelled; None if the job may start."""
        return Defer(now_unix_ms + POSTPONED_MS) if self._cancels.postpones(held) else None

    def check(self, jobs: Iterable[HeldJob], fetched: Fetched) -> None:
        """Apply the requests that were made before these jobs were claimed."""
        if not (fetched.cancels or self._cancels.requests.keys):
            return
        for held in jobs:
            if (request := self._cancels.reason(held.id)) is None:
                request = fetched.cancels.get(held.id)
            if request is None:
                held.forget_cancel_request()
            elif self._needs_undo(held, request):
                self._request_undo(held, request)
            else:
                held.note_cancel_request(request)

    def _on_request(self, held: HeldJob, request: str, *, is_undo: bool) -> None:
        """Apply a new request to a held job: pass on an undo, begin one, or abort the job."""
        if is_undo:
            act = decode_user_action(request.encode())
            self._recorder.notify_cancel(held, act.what if act else "")
        elif self._needs_undo(held, request):
            self._request_undo(held, request)
        else:
            self._abort(held, request)

    def _durable_version(self, held: HeldJob) -> int:
        """Return the version of a job's function in this worker; 0 unless it is durable."""
        parameters = self._pool.known.functions.get(held.job.name)
        return 0 if parameters is None else parameters.version

    def _needs_undo(self, held: HeldJob, request: str) -> bool:
        """Tell whether a request to end a job means that it must undo its work first."""
        has_begun = held.job.is_durable or (held.run > 0 and self._durable_version(held) > 0)
        _, code = cause_codes.decode_cancel_request(request)
        return has_begun and code not in (cause_codes.WITHOUT_UNDO, cause_codes.PIPELINE_STOPPED)

    def _request_undo(self, held: HeldJob, request: str) -> None:
        """Ask a durable function to undo its work, with the reason from `request`."""
        reason, _ = cause_codes.decode_cancel_request(request)
        self._recorder.cancel(held, mark_of(held.job, self._durable_version(held) or 1), reason)
