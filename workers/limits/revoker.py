"""Parks admitted jobs again that cannot start, so that they give their slots and tokens back.

That is done to a ready job if its queue is closed to it, if a rule that was set later would not
have admitted it, or if no worker claims it while jobs of another queue or of a higher priority wait
for one of its limits.
"""

import itertools
from collections.abc import Iterable, Sequence
from enum import IntEnum, auto

import structlog
from attrs import frozen

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.lookup import range_replies
from coord.workers.jobs.transitions import Move, revoke
from coord.workers.limits.mirror import LimitMirror
from coord.workers.limits.queue_access import QueueAccess
from coord.workers.limits.tickets import Ticket, job_of, queue_in
from coord.workers.steward.bulk_reads import read_keys
from coord.workers.steward.chore import Tenure, make_moves

PAGE_JOBS = 256  # per round, so that other limits go on
CLAIM_TIMEOUT_MS = 500  # also the interval of the checks, while a limit is contended
CLAIM_TIMEOUT_MS_MAX = 3_600_000

log = structlog.get_logger("steward")


class _Rival(IntEnum):
    """What waits for a limit of an admitted job; of several, the greatest counts."""

    RELEASED = auto()  #: a job that passes their gate, which this one may not once it has returned
    HIGHER_PRIORITY = auto()
    OTHER_QUEUE = auto()


@frozen(eq=False)
class _Ready:
    ticket: Ticket
    id: JobId
    kv: KeyValue
    job: Job


class Revoker:
    """Takes admissions back; its calls must not overlap with a round of admissions."""

    def __init__(
        self, term: Tenure, timer: Timer, mirror: LimitMirror, queues: QueueAccess, fence: Compare
    ) -> None:
        self._timer = timer
        self._term = term
        self._lanes, self._usage = mirror.lanes, mirror.usage
        self._queues = queues
        self._fence = fence
        self._suspects: dict[Ticket, None] = {}
        self._unclaimed_since_ms: dict[Ticket, int] = {}
        self._timeouts_ms: dict[str, int] = {}
        """Of queues whose jobs were not claimed in time. Doubling it lets slow workers get some."""

    @property
    def is_settled(self) -> bool:
        """Whether `check_suspects` has nothing to do."""
        return not self._suspects

    def suspect_queues(self, queues: Sequence[str]) -> None:
        """Note queues that have closed."""
        if closed := set(queues):
            tickets = self._usage.admitted(self._usage.ruled())
            self._suspects.update({each: None for each in tickets if queue_in(each) in closed})

    def suspect_rules(self, names: Iterable[str]) -> None:
        """Note rules that have changed."""
        limits = (limit for name in names for limit in self._usage.ruled(name))
        self._suspects.update(dict.fromkeys(self._usage.admitted(limits)))

    async def check_suspects(self) -> list[str]:
        """Park some of the jobs that were noted, if need be; return the limits that gain room."""
        tickets = list(itertools.islice(self._suspects, PAGE_JOBS))
        for ticket in tickets:
            del self._suspects[ticket]
        found = await self._ready(tickets)
        return await self._revoke([each for each in found if self._must_not_start(each)])

    async def check_contended(self) -> tuple[list[str], bool]:
        """Park the jobs that keep others waiting, and cannot start or are not claimed in time.

        Returns:
            The limits that gain room, and whether to check again.
        """
        contended = self._contended()
        since_ms, self._unclaimed_since_ms = self._unclaimed_since_ms, {}
        freed: list[str] = []
        for queue, rivals in contended.items():
            freed += await self._check_queue(queue, rivals, since_ms)
        return freed, bool(contended)

    async def _check_queue(
        self, queue: str, rivals: dict[Ticket, _Rival], since_ms: dict[Ticket, int]
    ) -> list[str]:
        at = self._term.places.queue(queue)
        counting = [ops.get(place, prefix=True, count_only=True) for place in (at.ready, at.idle)]
        reply = await self._term.client.txn(success=counting)
        ready, idle = range_replies(reply)
        found = await self._ready(list(rivals)) if ready.count else []
        barred = dict.fromkeys(filter(self._must_not_start, found))
        timed = (each for each in found if rivals[each.ticket] > _Rival.RELEASED)
        # An idle worker is about to claim them, and would not be seen to ask for them again.
        unclaimed = [] if idle.count else [each for each in timed if each not in barred]
        now_unix_ms = self._timer.now_unix_ms()
        timeout_ms = self._timeouts_ms.pop(queue, CLAIM_TIMEOUT_MS)
        late = []
        for each in unclaimed:
            first_ms = since_ms.get(each.ticket, now_unix_ms)
            self._unclaimed_since_ms[each.ticket] = first_ms
            late += [each] if now_unix_ms - first_ms >= timeout_ms else []
        if any(rivals[each.ticket] is _Rival.OTHER_QUEUE for each in late):
            self._queues.stall(queue, reply.revision)
            timeout_ms = min(2 * timeout_ms, CLAIM_TIMEOUT_MS_MAX)
        if found and timeout_ms > CLAIM_TIMEOUT_MS:
            self._timeouts_ms[queue] = timeout_ms
        return await self._revoke([*barred, *late])

    def _contended(self) -> dict[str, dict[Ticket, _Rival]]:
        """Return, by queue, the admitted jobs that may have to give way, and to what."""
        rivals: dict[str, set[tuple[str, int]]] = {}
        for queue, rank, limits in self._lanes.waiting():
            for name in limits:
                rivals.setdefault(name, set()).add((queue, rank))
        found: dict[str, dict[Ticket, _Rival]] = {}
        for name, waiting in rivals.items():
            room = self._usage.room(name, self._timer.now_unix_ms())
            if room is None or room > 1:  # the last slot may be reserved
                continue
            queues, best = {queue for queue, _ in waiting}, min(rank for _, rank in waiting)
            for ticket in self._usage.in_the_way(name):
                queue = queue_in(ticket)
                if queues != {queue}:
                    rival = _Rival.OTHER_QUEUE
                elif best < ticket[0]:
                    rival = _Rival.HIGHER_PRIORITY
                elif self._queues.of(queue).releases:
                    rival = _Rival.RELEASED
                else:
                    continue
                tickets = found.setdefault(queue, {})
                tickets[ticket] = max(rival, tickets.get(ticket, rival))
        return found

    async def _ready(self, tickets: Sequence[Ticket]) -> list[_Ready]:
        ids = [job_of(ticket) for ticket in tickets]
        keys = [self._term.places.queue(each.queue).ready + each.item.encode() for each in ids]
        found = zip(tickets, ids, await read_keys(self._term.client, keys), strict=True)
        return [
            _Ready(ticket, job_id, kv, job)
            for ticket, job_id, kv in found
            if kv is not None and (job := decode_job(kv.value)) is not None
        ]

    def _must_not_start(self, ready: _Ready) -> bool:
        if not self._queues.of(ready.id.queue).lets_start(ready.kv, ready.job):
            return True
        return any(self._usage.forbids(name, ready.kv.mod_revision) for name in ready.job.limits)

    async def _revoke(self, jobs: Sequence[_Ready]) -> list[str]:
        """Park jobs; return their limits."""
        moves: dict[_Ready, Move] = {}
        for each in jobs:
            try:
                move = revoke(self._term.places, each.id, each.kv, each.job, each.job.limits)
            except Misuse as error:  # the count of its attempts makes it too large
                log.error("a job stays admitted", job=str(each.id), error=str(error))
            else:
                moves[each] = Move((self._fence, *move.compare), move.ops)
        freed: dict[str, None] = {}
        done = await make_moves(self._term, list(moves.values()))
        for each, is_done in zip(moves, done, strict=True):
            self._unclaimed_since_ms.pop(each.ticket, None)
            if not is_done:  # it was claimed, or has changed
                self._suspects[each.ticket] = None
                continue
            for name in each.job.limits:
                # A job that was lost with its worker may have started.
                if each.job.metered and not each.kv.claims:
                    self._usage.refund(name, each.ticket, each.job.costs.get(name, 1))
                freed[name] = None
        return list(freed)
