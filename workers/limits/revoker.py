"""Parks admitted jobs again that cannot start, so that they give their slots and tokens back.

That is done to a ready job if its queue is closed to it, if a rule that was set later would not
have admitted it, or if no worker claims it while jobs of another queue or of a higher priority wait
for one of its limits.

The last case applies after half a second. That time doubles with each repetition, until a job from
that queue is claimed in time. A job that gave way to another queue is admitted again when a worker
of its queue claims a job or has room for one.

A job that runs again after a lost worker or an interruption keeps its slot meanwhile. With a rate
limit, it is parked instead, because each start needs a new token.
"""

import itertools
from collections import OrderedDict
from collections.abc import Iterable, Sequence
from enum import IntEnum, auto

from attrs import frozen

from coord.errors import Misuse
from coord.process.event_log import EventLog
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.lifecycle.transitions import PendingTxn, revoke
from coord.workers.limits.mirror import LimitMirror
from coord.workers.limits.queue_access import QueueAccess
from coord.workers.limits.tickets import Ticket, job_of, queue_in
from coord.workers.steward.chore import Tenure, commit_txns

PAGE_JOBS = 256  # per round, so that other limits are not delayed
CLAIM_TIMEOUT_MS = 500  # also the interval of the checks, while a limit is contended
CLAIM_TIMEOUT_MS_MAX = 3_600_000

log = EventLog("steward")


class _Competitor(IntEnum):
    """The kind of waiting job that an admitted job blocks. If several apply, the last counts."""

    RELEASED = auto()  #: one that passes the gate, which a returned admitted job may not
    HIGHER_PRIORITY = auto()
    OTHER_QUEUE = auto()


@frozen(eq=False)
class _ReadyJob:
    """An admitted job that no worker has claimed yet, as read."""

    ticket: Ticket
    id: JobId
    kv: KeyValue
    job: Job


class Revoker:
    """Revokes admissions. Its calls must not overlap with a round of admissions."""

    def __init__(
        self, tenure: Tenure, timer: Timer, mirror: LimitMirror, queues: QueueAccess, fence: Compare
    ) -> None:
        self._timer = timer
        self._tenure = tenure
        self._lanes = mirror.lanes
        self._usage = mirror.usage
        self._queues = queues
        self._fence = fence
        self._suspects: dict[Ticket, None] = {}
        self._contended: dict[str, OrderedDict[str, None]] = {}
        """By queue, the limits in which its jobs have kept others waiting when last looked at."""
        self._unclaimed_since_ms: dict[Ticket, int] = {}
        self._timeouts_ms: dict[str, int] = {}
        """Claim timeouts of stalled queues. They double, so that slow workers still get jobs."""

    @property
    def is_settled(self) -> bool:
        """Whether `check_suspects` has nothing to do."""
        return not self._suspects

    def suspect_queues(self, queues: Sequence[str]) -> None:
        """Mark the admitted jobs of queues that have closed, for `check_suspects`."""
        if closed_queues := set(queues):
            for name in self._usage.list_enforced_limits():
                tickets = self._usage.jobs.admitted([name])
                if affected_tickets := [
                    ticket for ticket in tickets if queue_in(ticket) in closed_queues
                ]:
                    self._suspects.update(dict.fromkeys(affected_tickets))
                    self._lanes.touch([name])

    def suspect_rules(self, names: Iterable[str]) -> None:
        """Mark the jobs admitted under rules that have changed, for `check_suspects`."""
        limits = (*self._usage.list_enforced_limits(name) for name in names)
        self._suspects.update(dict.fromkeys(self._usage.jobs.admitted(limits)))

    async def check_suspects(self) -> list[str]:
        """Park a page of marked jobs if they must not start; return the limits that gain room."""
        tickets = list(itertools.islice(self._suspects, PAGE_JOBS))
        for ticket in tickets:
            del self._suspects[ticket]
        ready_jobs = await self._read_ready_jobs(tickets)
        return await self._revoke(
            [ready_job for ready_job in ready_jobs if self._must_not_start(ready_job)]
        )

    async def check_contended(self) -> tuple[list[str], bool]:
        """Park the jobs that keep others waiting, and cannot start or are not claimed in time.

        Returns:
            The limits that gain room, and whether to check again.
        """
        touched = self._lanes.touched
        self._lanes.touched = {}
        for name in touched:  # other limits have not changed, and may be many
            for ticket in self._find_blockers(name):
                self._contended.setdefault(queue_in(ticket), OrderedDict())[name] = None
        since_ms = self._unclaimed_since_ms
        self._unclaimed_since_ms = {}
        freed: list[str] = []
        for queue in list(self._contended):
            if self._is_contended(queue):
                freed += await self._check_queue(queue, since_ms)
        return freed, bool(self._contended)

    def _is_contended(self, queue: str) -> bool:
        """Tell whether a queue's jobs still block others; forget limits where they do not."""
        names = self._contended[queue]
        while names:
            name, _ = names.popitem(last=False)
            if self._find_blockers_in_queue(queue, [name]):
                names[name] = None  # at the back, so that all are looked at in time
                return True
        del self._contended[queue]
        return False

    async def _check_queue(self, queue: str, since_ms: dict[Ticket, int]) -> list[str]:
        """Park a queue's blocking jobs that must not start, or have been unclaimed for too long.

        If unclaimed jobs block another queue, this queue is also stalled. `since_ms` says when each
        job was first seen unclaimed. Return the limits that gain room.
        """
        queue_keys = self._tenure.places.queue(queue)
        ready_reply = await self._tenure.client.get(queue_keys.ready, prefix=True, count_only=True)
        rivals = (
            self._find_blockers_in_queue(queue, self._contended[queue]) if ready_reply.count else {}
        )
        ready_jobs = await self._read_ready_jobs(list(rivals))
        barred_jobs = dict.fromkeys(filter(self._must_not_start, ready_jobs))
        jobs_with_timeout = (
            ready_job for ready_job in ready_jobs if rivals[ready_job.ticket] > _Competitor.RELEASED
        )
        unclaimed_jobs = [
            ready_job for ready_job in jobs_with_timeout if ready_job not in barred_jobs
        ]
        now_unix_ms = self._timer.now_unix_ms()
        timeout_ms = self._timeouts_ms.pop(queue, CLAIM_TIMEOUT_MS)
        overdue_jobs = []
        for ready_job in unclaimed_jobs:
            first_ms = since_ms.get(ready_job.ticket, now_unix_ms)
            self._unclaimed_since_ms[ready_job.ticket] = first_ms
            if now_unix_ms - first_ms >= timeout_ms:
                overdue_jobs.append(ready_job)
        if any(rivals[ready_job.ticket] is _Competitor.OTHER_QUEUE for ready_job in overdue_jobs):
            self._queues.stall(queue, ready_reply.revision)
            timeout_ms = min(2 * timeout_ms, CLAIM_TIMEOUT_MS_MAX)
        if ready_jobs and timeout_ms > CLAIM_TIMEOUT_MS:
            self._timeouts_ms[queue] = timeout_ms
        return await self._revoke([*barred_jobs, *overdue_jobs])

    def _find_blockers_in_queue(
        self, queue: str, limits: Iterable[str]
    ) -> dict[Ticket, _Competitor]:
        """Return a queue's admitted jobs that block others, each with its strongest rival."""
        rival_by_ticket: dict[Ticket, _Competitor] = {}
        for name in limits:
            for ticket, rival in self._find_blockers(name).items():
                if queue_in(ticket) == queue:
                    rival_by_ticket[ticket] = max(rival, rival_by_ticket.get(ticket, rival))
        return rival_by_ticket

    def _find_blockers(self, limit: str) -> dict[Ticket, _Competitor]:
        """Return a full limit's admitted jobs that block others, each with the kind of rival.

        A job blocks others if a waiting job is in another queue or has a higher priority, or if a
        gate of its queue has released jobs. A limit with one free slot counts as full.
        """
        waiting = self._lanes.rivals(limit)
        room = self._usage.room(limit, self._timer.now_unix_ms()) if waiting else None
        if room is None or room > 1:  # the last slot may be reserved
            return {}
        queues = {queue for queue, _ in waiting}
        best_rank = min(rank for _, rank in waiting)
        rival_by_ticket: dict[Ticket, _Competitor] = {}
        for ticket in self._usage.list_blocking_jobs(limit):
            queue = queue_in(ticket)
            if queues != {queue}:
                rival_by_ticket[ticket] = _Competitor.OTHER_QUEUE
            elif best_rank < ticket[0]:
                rival_by_ticket[ticket] = _Competitor.HIGHER_PRIORITY
            elif self._queues.of(queue).releases:
                rival_by_ticket[ticket] = _Competitor.RELEASED
        return rival_by_ticket

    async def _read_ready_jobs(self, tickets: Sequence[Ticket]) -> list[_ReadyJob]:
        """Read the jobs of these tickets that are still ready."""
        ids = [job_of(ticket) for ticket in tickets]
        keys = [
            self._tenure.places.queue(job_id.queue).ready + job_id.item.encode() for job_id in ids
        ]
        stored_jobs = zip(tickets, ids, await read_keys(self._tenure.client, keys), strict=True)
        return [
            _ReadyJob(ticket, job_id, kv, job)
            for ticket, job_id, kv in stored_jobs
            if kv is not None and (job := decode_job(kv.value)) is not None
        ]

    def _must_not_start(self, ready: _ReadyJob) -> bool:
        """Tell whether a closed queue, a pause or a newer rule forbids a ready job to start."""
        if not self._queues.of(ready.id.queue).lets_start(ready.kv, ready.job):
            return True
        return any(self._usage.forbids(name, ready.kv.mod_revision) for name in ready.job.limits)

    async def _revoke(self, jobs: Sequence[_ReadyJob]) -> list[str]:
        """Park ready jobs and refund their unused tokens; return the limits that gain room."""
        txns: dict[_ReadyJob, PendingTxn] = {}
        for ready_job in jobs:
            try:
                txn = revoke(
                    self._tenure.places,
                    ready_job.id,
                    ready_job.kv,
                    ready_job.job,
                    ready_job.job.limits,
                )
            except Misuse as error:  # the count of its attempts makes it too large
                log.error(
                    "cannot release a job's limit slots", job=str(ready_job.id), error=str(error)
                )
            else:
                txns[ready_job] = PendingTxn((self._fence, *txn.compare), txn.ops)
        freed_limits: dict[str, None] = {}
        successes = await commit_txns(self._tenure, list(txns.values()))
        for ready_job, is_done in zip(txns, successes, strict=True):
            self._unclaimed_since_ms.pop(ready_job.ticket, None)
            if not is_done:  # it was claimed, or has changed
                self._suspects[ready_job.ticket] = None
                continue
            for name in ready_job.job.limits:
                # A job that was lost with its worker may have started.
                if ready_job.job.metered and not ready_job.kv.claims:
                    self._usage.buckets.refund(
                        name, ready_job.ticket, ready_job.job.costs.get(name, 1)
                    )
                freed_limits[name] = None
        return list(freed_limits)
