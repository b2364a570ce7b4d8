"""The chore for limits: admits parked jobs as soon as their limits allow it.

It decides from its copy of the limits (`mirror`), in the order of `lanes`. A round chooses jobs,
reads them, and admits each on the condition that it and its rules are unchanged. While a job waits
for a limit, only this chore fills its free slots, so it is never exceeded at any revision. Where it
is fair, it lets workers pass the slots of their jobs on (`permits`). While none waits, producers
admit their own jobs (`direct_admission`), once this chore has invited them.

Only jobs that could start are admitted (`backlog`), and those that turn out not to are parked again
(`revoker`). Jobs that are ready when their queue comes under a limit are parked, and parked ones
come under it when their turn comes. Jobs that are running then are not counted.

Terms:

- A job is *parked* while it waits for its limits, and *admitted* once workers may claim it.
- A *ticket* identifies a parked job, and sorts by priority and then by arrival. `ticket[0]` is the
  rank of its priority, `ticket[:ITEM_CHARS]` its key within its queue, and the rest is its queue.
- A *lane* has the parked jobs with the same priority and limits. Lanes take turns.
- A *line* has the jobs with one order key, of which only the oldest may start.
- A limit's *room* is how many more jobs or cost units it admits.
- A *bucket* holds the tokens of a rate limit. Its *token log* records the tokens that producers
  have taken. The admission of a *metered* job is marked as pending until its worker reports the
  start.
- A *permit* lets workers give the slot of a finished job to the next job of its lane.
- The *fence* is a condition that stops the transactions of an earlier start of this chore.
"""

import asyncio
import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial

from attrs import define, field

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.errors import Misuse
from coord.process.event_log import EventLog
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.parts.interfaces import UntilCompacted, next_batch, only
from coord.recipes.parts.paging import Pages
from coord.recipes.parts.timer import Timer
from coord.recipes.parts.waits import until_set
from coord.workers.gates.released import Access
from coord.workers.jobs.admission.direct_admission import invitation_op
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.bulk_transitions import ROWS_MAX, Bulk, admit_many, can_admit_many
from coord.workers.jobs.lifecycle.transitions import (
    PendingTxn,
    admit_if,
    into_line,
    is_open,
    park,
    queue_limit,
)
from coord.workers.jobs.operations.debounce import is_debounced, release_key
from coord.workers.limits.default_costs import DefaultCosts
from coord.workers.limits.fair_turns import FairTurns
from coord.workers.limits.lanes import LaneKey
from coord.workers.limits.mirror import LimitMirror
from coord.workers.limits.orphans import LINES_MAX, remove_orphans
from coord.workers.limits.permits import Permits
from coord.workers.limits.queue_access import QueueAccess
from coord.workers.limits.revoker import CLAIM_TIMEOUT_MS, Revoker
from coord.workers.limits.rule import queue_of
from coord.workers.limits.superseded_retries import wake_superseded
from coord.workers.limits.terms import AdmissionRequirements
from coord.workers.limits.tickets import ITEM_CHARS, Ticket, job_of, queue_in
from coord.workers.limits.token_log import settlement_ops
from coord.workers.limits.work_queue import WorkQueue
from coord.workers.steward.bulk_reads import read_neighbours
from coord.workers.steward.chore import (
    Tenure,
    commit_bulk_txns,
    commit_likely_txns,
    commit_txns,
    commit_txns_after,
)

LIMITS_AT_ONCE = 1024  # refilled limits per round
ROUND_JOBS = 500
BULK_JOBS_MIN = 16  # of one queue in a round, for a transaction of their own
BULK_GUARDS_MAX = 500  # with those of one more job, they leave room for the operations
WINDOW_MIN = 256  # keys per read before the first round
WINDOW_MAX = 2048  # keys per read between rounds
STALE_PAUSE_MS = 100  # longest wait for the change that has made an admission fail
SETTLE_MS = 1_000  # the buckets for which no job waits are stored together, at this interval
PAGE_JOBS = 256
_LANES = ""  # in place of a limit's name: there is something to decide
_CHECK = "/"  # in place of a limit's name: it is time to look for jobs that are stuck

_Parked = Mapping[Ticket, tuple[KeyValue, Job]]

log = EventLog("steward")


class AdmissionChore:
    """The steward's chore that admits parked jobs as their limits allow."""

    name = "admission"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer
        self._last_tenure: Tenure | None = None

    async def run(self, tenure: Tenure) -> None:
        """Admit jobs until cancelled."""
        while True:
            is_restart = tenure is self._last_tenure
            self._last_tenure = tenure
            fence, revision = await _establish_fence(tenure, is_restart=is_restart)
            mirror = LimitMirror(tenure.client, tenure.places, revision)
            with UntilCompacted():
                await _Admission(tenure, self._timer, mirror, fence).run()


async def _establish_fence(tenure: Tenure, *, is_restart: bool) -> tuple[Compare, int]:
    """Return a fence for all admissions, and a revision after which no older one commits.

    The tenure's guard does not stop transactions that were in flight when the chore failed. If they
    committed after the counts were read again, a limit would be exceeded. So a restart rewrites the
    fence's key first.
    """
    key = tenure.places.admission
    is_fenced = not is_restart
    while True:
        reply = await tenure.client.get(key)
        kv = only(reply)
        fence = ops.modified(key, "<", (kv.mod_revision if kv else 0) + 1)
        if is_fenced:
            return fence, reply.revision
        (is_fenced,) = await commit_txns(tenure, [PendingTxn((fence,), (ops.put(key),))])


class _Admission:
    """The admission loop, which runs for as long as its mirror can be kept up to date."""

    def __init__(self, tenure: Tenure, timer: Timer, mirror: LimitMirror, fence: Compare) -> None:
        self._tenure = tenure
        self._timer = timer
        self._mirror = mirror
        self._fence = fence
        self._permits = Permits(tenure.places, mirror.lanes, mirror.usage)
        self._limits = WorkQueue(timer)
        """The limits that need a round, now or at a set time; also _LANES and _CHECK."""
        self._queues = WorkQueue(timer)
        """The queues whose limit has changed, so that their ready jobs may need parking."""
        self._changed = asyncio.Event()
        self._access = QueueAccess(tenure, mirror, lambda: self._limits.call([_LANES]))
        self._revoker = Revoker(tenure, timer, mirror, self._access, fence)
        self._turns = FairTurns(tenure, mirror, lambda limit: self._limits.call([limit]))
        self._defaults = DefaultCosts(tenure.client, tenure.places)
        self._is_check_due = self._has_invited = False

    async def run(self) -> None:
        """Load the mirror, and then watch, admit and park concurrently until one of them fails."""
        await self._delete_old_permits()
        limit_names = await self._mirror.read_heads(WINDOW_MIN)
        self._schedule_work(limit_names)
        try:
            sizing = self._turns.follow_workers(self._schedule_work)
            await first_of(self._follow(), self._admit(), self._park(), sizing)
        finally:
            await self._turns.close()
            await self._access.close()

    async def _delete_old_permits(self) -> None:
        """Delete the permits of an earlier tenure or start; their conditions no longer hold."""
        permits = self._tenure.places.permits
        if (await self._tenure.client.get(permits, prefix=True, count_only=True)).count:
            await self._write([ops.delete(permits, prefix=True)])

    async def _write(self, operations: list[TxnOp]) -> None:
        """Commit operations, if there are any, under the tenure's guard and the fence."""
        if operations:
            await commit_txns(self._tenure, [PendingTxn((self._fence,), tuple(operations))])

    def _schedule_work(self, names: list[str]) -> None:
        """Schedule the pending work, including checks of `names`, whose rule or bucket changed."""
        if names:
            self._limits.call(names)
            self._queues.call(queue for name in names if (queue := queue_of(name)))
            self._revoker.suspect_rules(names)
        self._permits.review(have_rules_changed=bool(names))
        mirror = self._mirror
        if mirror.metered:
            self._schedule_bucket_updates()
        parts = (mirror.backlog, self._permits, self._access, self._revoker)
        if not (mirror.is_complete and all(part.is_settled for part in parts)):
            self._limits.call([_LANES])
        if mirror.backlog.blocked:
            self._check_later()

    def _schedule_bucket_updates(self) -> None:
        """Count starts and the tokens of producers now, and schedule the storing of the buckets."""
        usage = self._mirror.usage
        now_unix_ms = self._timer.now_unix_ms()
        for name, has_spent in self._mirror.metered.items():
            is_crowded = usage.buckets.is_crowded(name, now_unix_ms)
            # A crowded token log would soon deny producers tokens that exist, so settle it now.
            if has_spent and is_crowded:
                self._limits.call([name])
            elif usage.rules.has_rate(name) or usage.buckets.list_limits_with_token_logs(name):
                self._schedule_rounds({name: now_unix_ms})
        self._mirror.metered.clear()

    def _schedule_rounds(self, times: Mapping[str, int]) -> None:
        """Schedule rounds for limits, rounding up to SETTLE_MS for those without waiting jobs."""
        soonest_ms = self._timer.now_unix_ms() + 1
        round_times = dict(times)
        for name in itertools.filterfalse(self._mirror.lanes.needs, times):
            unix_ms = max(times[name], soonest_ms)
            round_times[name] = unix_ms + -unix_ms % SETTLE_MS
        self._limits.call_at(round_times)

    async def _invite_producers(self) -> None:
        """Let producers admit jobs during this tenure, after giving every bucket a token log."""
        mirror = self._mirror
        now_unix_ms = self._timer.now_unix_ms()
        ops_per_bucket = [
            _spend_and_build_bucket_ops(self._tenure, mirror, name, now_unix_ms)
            for name in mirror.without_token_log
        ]
        await commit_txns(
            self._tenure,
            [PendingTxn((self._fence,), bucket_ops) for bucket_ops in ops_per_bucket if bucket_ops],
        )
        guard = self._tenure.guard()
        leader_kv = only(await self._tenure.client.get(guard.key))
        await self._write(
            [invitation_op(self._tenure.places, guard, leader_kv.lease if leader_kv else 0)]
        )
        self._has_invited = True

    def _check_later(self) -> None:
        """Schedule one check for stuck jobs after CLAIM_TIMEOUT_MS, unless one is scheduled."""
        if not self._is_check_due:
            self._is_check_due = True
            self._limits.call_at({_CHECK: self._timer.now_unix_ms() + CLAIM_TIMEOUT_MS})

    async def _prepare(self, *, with_check: bool) -> list[str]:
        """Withhold or park the jobs that cannot start; return the limits that gain room."""
        backlog = self._mirror.backlog
        freed_limits = []
        self._revoker.suspect_queues(await self._access.refresh())
        if not self._revoker.is_settled:
            freed_limits += await self._revoker.check_suspects()
        if with_check:
            self._is_check_due = False
            await self._check_lines()
            limits, is_contended = await self._revoker.check_contended()
            freed_limits += limits
            if is_contended:
                self._check_later()
        while backlog.sort_some():  # noqa: ASYNC110 - works in slices; it does not poll
            await asyncio.sleep(0)
        return freed_limits

    async def _check_lines(self) -> None:
        """Clear orphans and superseded jobs from some blocked lines that have no admitted job."""
        backlog = self._mirror.backlog
        blocked_limits = backlog.blocked
        usage = self._mirror.usage
        names = list(itertools.islice(blocked_limits, LINES_MAX))
        for name in names:
            del blocked_limits[name]
        idle_limits = [name for name in names if not any(usage.jobs.admitted([name]))]
        blocked_limits.update(dict.fromkeys(await remove_orphans(self._tenure, idle_limits)))
        await wake_superseded(self._tenure, list(filter(backlog.has_correction, idle_limits)))

    async def _follow(self) -> None:
        """Apply every change under limit/ to the mirror, and schedule the resulting work."""
        async with self._tenure.client.watch(
            self._tenure.places.limits, prefix=True, start_revision=self._mirror.revision + 1
        ) as watch:
            while True:
                self._schedule_work(self._mirror.see((await next_batch(watch)).events))
                self._changed.set()

    async def _park(self) -> None:
        """Park the ready jobs of each queue that comes under a limit, until cancelled."""
        while True:
            for queue in await self._queues.next(1):
                await park_ready(self._tenure, queue)

    async def _admit(self) -> None:
        """Run a round of admissions whenever a limit needs attention, until cancelled."""
        while True:
            names = await self._limits.next(LIMITS_AT_ONCE)
            if not self._has_invited:  # only now, so that a space without limits has no such write
                await self._invite_producers()
            self._changed.clear()
            await self._write(self._permits.take_revocations())
            freed_limits = await self._prepare(with_check=_CHECK in names)
            self._turns.review()
            round_ = _Round(
                self._tenure, self._mirror, self._fence, self._timer, self._access, self._defaults
            )
            with self._mirror.backlog.choosing():
                is_current = await round_.run(list(dict.fromkeys((*names, *freed_limits))))
            self._turns.review(round_.served)
            if names != [_CHECK] and not self._mirror.lanes.is_empty:
                self._check_later()
            for lane in round_.missed:
                self._permits.record_race(lane)
            # Many lanes are served faster in bulk than by workers, who pass each slot on alone.
            is_narrow = len(round_.served) < BULK_JOBS_MIN
            if is_narrow and self._mirror.is_complete and self._permits.is_settled:
                await self._write(
                    self._permits.issue(round_.served, round_.build_permit_conditions)
                )
            if not is_current:
                until_unix_ms = self._timer.now_unix_ms() + STALE_PAUSE_MS
                await until_set(self._changed, self._timer, until_unix_ms)
            self._schedule_rounds(round_.refills())
            if not self._mirror.is_complete:
                await self._mirror.read_more(WINDOW_MAX)
            self._schedule_work([])
            await asyncio.sleep(0)  # a round that admits nothing has not let other tasks run


@define
class _Queue:
    """What a round has found out about a queue, and the jobs that it admits there in bulk."""

    name: str
    access: Access
    limit: str
    """The name of the queue's limit; "" if that limit has no rule."""
    unchanged: tuple[Compare, ...]
    """The fence, and the conditions that the queue's rule and open state are unchanged."""
    in_bulk: dict[Ticket, AdmissionRequirements] = field(factory=dict)


class _Round:
    """One round of admissions: chooses parked jobs, reads them, and commits the admissions."""

    def __init__(
        self,
        tenure: Tenure,
        mirror: LimitMirror,
        fence: Compare,
        timer: Timer,
        access: QueueAccess,
        defaults: DefaultCosts,
    ) -> None:
        self._tenure = tenure
        self._mirror = mirror
        self._access = access
        self._defaults = defaults
        self._backlog = mirror.backlog
        self._queues: dict[bytes, _Queue] = {}
        self._metered: dict[Ticket, tuple[str, ...]] = {}
        """The limits of each job that this round admits as metered."""
        self._lanes = mirror.lanes
        self._usage = mirror.usage
        self._revision = mirror.revision
        self._fence = fence
        self._timer = timer
        self._now_unix_ms = timer.now_unix_ms()
        """Taken again after each wait, or a bucket would refill from before a job's start."""
        self._looked_at: dict[str, None] = {}
        """The limits whose buckets may need attention."""
        self._rooms: dict[str, int | None] = {}
        """By limit, its room before this round; None if it is unlimited."""
        self._refills: dict[str, int] = {}
        """By limit, when its bucket next needs a round, in Unix milliseconds."""
        self._used: dict[str, int] = {}
        """By limit, the room that this round has reserved."""
        self._used_by_cost: dict[str, None] = {}
        """The limits that count costs, and in which this round has reserved room."""
        self._costs: dict[Ticket, dict[str, int]] = {}
        """By job and limit, the costs above 1."""
        self._saving: set[str] = set()
        """The limits that save their room for a costly job, so that no later job overtakes it."""
        self.served: dict[LaneKey, None] = {}
        """The lanes from which jobs were chosen."""
        self.missed: dict[LaneKey, None] = {}
        """The served lanes in which a chosen job had left or changed."""

    async def run(self, refilled: list[str]) -> bool:
        """Admit the next jobs; return False if the mirror has turned out to be stale.

        `refilled` names the limits that may have gained room.
        """
        # Choose jobs from the mirror, and read them.
        for name in refilled:
            self._looked_at[name] = None
            self._lanes.wake(name)
        chosen = self._lanes.choose(self._room_in_jobs, ROUND_JOBS)
        self._schedule_refills()  # a token that arrives during this round needs another round
        jobs, repairs = await self._read(chosen)
        if any(self._lacks_cost(job) for _, job in jobs.values()):
            await self._defaults.refresh()
        self._now_unix_ms = self._timer.now_unix_ms()
        self._rooms.clear()  # rules may have changed during the read
        places = self._tenure.places
        txns = self._plan_admissions(chosen, jobs, repairs)
        self._schedule_refills()
        # Tokens are stored first, so that no crash lets the next steward spend them again.
        # Admissions that spend tokens are not merged: after a failure, they would be sent later
        # than counted.
        bucket_txns = self._spend_tokens(refilled)
        commit = commit_txns_after if bucket_txns else commit_likely_txns
        successes = await commit(self._tenure, [*bucket_txns, *repairs], list(txns.values()))
        failed_tickets = [*_select_failed(txns, successes), *await self._admit_in_bulk(jobs)]
        # Put back the jobs whose admission failed.
        key_releases = []
        for ticket in failed_tickets:
            _, job = jobs[ticket]
            self._undo(ticket, job.limits)
            if is_debounced(job):  # calls that keep joining it must not keep it from starting
                key_releases.append(release_key(places, job_of(ticket), job))
        successes = await commit_txns(self._tenure, key_releases)
        self.served = {(ticket[0], limits): None for ticket, limits in chosen.items()}
        missing_tickets = [ticket for ticket in chosen if ticket not in jobs]
        self.missed = {
            (ticket[0], chosen[ticket]): None for ticket in (*missing_tickets, *failed_tickets)
        }
        # Let the next round use any room that was planned for, but not used.
        planned_counts = Counter(itertools.chain.from_iterable(chosen.values()))
        underused_limits = [
            name for name, count in planned_counts.items() if count > self._used.get(name, 0)
        ]
        for name in (*underused_limits, *self._used_by_cost):
            self._lanes.wake(name)
        # A failure shows that the mirror is stale, unless releasing a debounce key has resolved it.
        return sum(successes) == len(failed_tickets)

    def _plan_admissions(
        self,
        chosen: Mapping[Ticket, tuple[str, ...]],
        jobs: _Parked,
        repairs: list[PendingTxn],
    ) -> dict[Ticket, PendingTxn]:
        """Reserve room for the chosen jobs that may start, and put the others back.

        Return the transactions of the jobs that are admitted individually. The rest are added to
        their queue's `in_bulk`. A job that lacks its queue's limit gets a transaction in `repairs`.
        """
        individual_tickets = _find_individual_admissions(jobs)
        txns: dict[Ticket, PendingTxn] = {}
        saved_for = self._usage.saved_for()
        # Jobs for which a limit has saved its room go first.
        tickets = sorted(jobs, key=lambda ticket: ticket not in saved_for) if saved_for else jobs
        for ticket in tickets:
            kv, job = jobs[ticket]
            queue = self._queues.get(ticket[ITEM_CHARS:]) or self._look_up_queue(ticket)
            terms = self._mirror.terms(job.limits)
            is_gated = not queue.access.is_open
            if is_gated and not queue.access.lets_start(kv, job):
                self._backlog.withhold(ticket, job.limits)
            elif not self._backlog.is_first(ticket, job.limits):
                self._backlog.add(ticket, job.limits)
            elif queue.limit and queue.limit not in job.limits:
                self._backlog.put_back(ticket, chosen[ticket])
                repairs.append(
                    _build_add_queue_limit_txn(self._tenure.places, job_of(ticket), kv, job)
                )
            elif self._try_reserve(ticket, chosen[ticket], job, terms.with_costs):
                if is_gated or terms.has_rate or terms.with_costs or ticket in individual_tickets:
                    txns[ticket] = self._build_admission_txn(ticket, jobs, queue, terms)
                else:
                    queue.in_bulk[ticket] = terms
        return txns

    def _look_up_queue(self, ticket: Ticket) -> _Queue:
        """Cache and return the access, limit and conditions of a job's queue for this round."""
        name = queue_in(ticket)
        access = self._access.of(name)
        limit = queue_limit(name)
        unchanged = self._require_rules_unchanged((limit,))
        if access.is_open:  # or the job would drop out of a new batch
            unchanged += (is_open(self._tenure.places.queue(name)),)
        queue = _Queue(name, access, limit if self._usage.rules.has_rule(limit) else "", unchanged)
        self._queues[ticket[ITEM_CHARS:]] = queue
        return queue

    def _build_admission_txn(
        self, ticket: Ticket, jobs: _Parked, queue: _Queue, terms: AdmissionRequirements
    ) -> PendingTxn:
        """Build the transaction that admits one job."""
        (kv, job) = jobs[ticket]
        guards = (*queue.unchanged, *terms.unchanged)
        places = self._tenure.places
        is_gated = not queue.access.is_open
        admit = partial(admit_if, places, job_of(ticket), kv, job, guards, gated=is_gated)
        if terms.has_rate or ticket in self._costs:
            with suppress(Misuse):  # a job of the maximum size has no room for the mark
                txn = admit(metered=terms.has_rate, costs=self._costs.get(ticket))
                if terms.has_rate:
                    self._metered[ticket] = job.limits
                return txn
        return admit()

    async def _admit_in_bulk(self, jobs: _Parked) -> list[Ticket]:
        """Admit the `in_bulk` jobs, retrying failures singly; return those that still fail."""
        queues = self._queues.values()
        bulks = [*self._build_bulk_ops(queue, jobs) for queue in queues]
        tickets = itertools.chain.from_iterable(queue.in_bulk for queue in queues)
        failed_tickets = _select_failed(tickets, await commit_bulk_txns(self._tenure, bulks))
        individual_txns = []
        for ticket in failed_tickets:
            queue = self._queues[ticket[ITEM_CHARS:]]
            individual_txns.append(
                self._build_admission_txn(ticket, jobs, queue, queue.in_bulk[ticket])
            )
        return _select_failed(failed_tickets, await commit_txns(self._tenure, individual_txns))

    def _build_bulk_ops(
        self, queue: _Queue, jobs: _Parked
    ) -> Iterator[tuple[tuple[Compare, ...], Bulk, int]]:
        """Yield (conditions, bulk operation, job count) for the `in_bulk` jobs of one queue."""
        places = self._tenure.places
        waiting = iter(queue.in_bulk.items())
        while True:
            guards = dict.fromkeys(queue.unchanged)
            limits: list[tuple[str, ...]] = []
            parked: list[KeyValue] = []
            for ticket, terms in waiting:
                kv, job = jobs[ticket]
                guards |= terms.unchanged
                limits.append(job.limits)
                parked.append(kv)
                if len(parked) == ROWS_MAX or len(guards) > BULK_GUARDS_MAX:
                    break
            if not parked:
                return
            yield tuple(guards), admit_many(places, queue.name, limits, parked), len(parked)

    def build_permit_conditions(self, limits: tuple[str, ...]) -> tuple[Compare, ...]:
        """Return the conditions on which workers may admit jobs under these limits."""
        return (self._tenure.guard(), *self._require_rules_unchanged(limits))

    def refills(self) -> dict[str, int]:
        """Return when to look at the limits of this round again, in Unix milliseconds."""
        now_unix_ms = self._now_unix_ms = self._timer.now_unix_ms()
        self._schedule_refills()
        # A token that came back is stored immediately; readers would take the limit for full.
        unsaved = [
            name for name in self._looked_at if self._usage.buckets.is_unsaved(name, now_unix_ms)
        ]
        return self._refills | dict.fromkeys(unsaved, now_unix_ms)

    def _schedule_refills(self) -> None:
        """Record the earliest refill time of each limit that this round has examined."""
        for name in self._looked_at:
            if (unix_ms := self._usage.refill_unix_ms(name, self._now_unix_ms)) is not None:
                self._refills[name] = min(unix_ms, self._refills.get(name, unix_ms))

    def _get_room(self, name: str) -> int | None:
        """Return the room that a limit had before this round."""
        if name not in self._rooms:
            if self._usage.rules.has_rate(name):
                self._looked_at[name] = None
            self._rooms[name] = self._usage.room(name, self._now_unix_ms)
        return self._rooms[name]

    def _room_in_jobs(self, name: str) -> int | None:
        """Estimate how many jobs to choose for a limit's room; None if it is unlimited."""
        room = self._get_room(name)
        return room and self._usage.estimate_job_count(name, room)

    async def _read(
        self, chosen: Mapping[Ticket, tuple[str, ...]]
    ) -> tuple[_Parked, list[PendingTxn]]:
        """Return the jobs that are still parked, and transactions that delete stale entries."""
        places = self._tenure.places
        parked_prefix = cache(lambda queue: places.queue(queue.decode()).parked)
        keys = [parked_prefix(ticket[ITEM_CHARS:]) + ticket[:ITEM_CHARS] for ticket in chosen]
        kvs = await read_neighbours(self._tenure.client, keys)
        jobs: dict[Ticket, tuple[KeyValue, Job]] = {}
        orphans: list[PendingTxn] = []
        for ticket, key, kv in zip(chosen, keys, kvs, strict=True):
            if kv is not None and (job := decode_job(kv.value)) is not None:
                if kv.create_revision <= self._revision:  # otherwise the watch brings it again
                    jobs[ticket] = (kv, job)
                continue
            job_id = job_of(ticket)
            if kv is not None:
                log.error("skipping an unreadable job", job=str(job_id), key=key)
            unchanged = ops.modified(key, "==", kv.mod_revision if kv else 0)
            entries = (places.waiting(name) + job_id.encode() for name in chosen[ticket])
            orphans.append(PendingTxn((unchanged,), tuple(map(ops.delete, entries))))
        return jobs, orphans

    def _try_reserve(
        self, ticket: Ticket, chosen_for: tuple[str, ...], job: Job, with_costs: tuple[str, ...]
    ) -> bool:
        """Reserve room for a job in all its limits, or put the job back and return False."""
        used = self._used
        for name in job.limits:
            # The job may have a limit that its lane lacks. Others that wait for it go first.
            overtakes = name not in chosen_for and self._lanes.needs(name)
            room = self._get_room(name)
            if (
                overtakes
                or name in self._saving
                or (room is not None and room <= used.get(name, 0))
            ):
                self._backlog.put_back(ticket, job.limits)
                return False
        if with_costs and not self._try_reserve_costs(ticket, job, with_costs):
            self._backlog.put_back(ticket, job.limits)
            return False
        costs = self._costs.get(ticket, {})
        for name in dict.fromkeys(job.limits):
            cost = costs.get(name, 1)
            self._usage.jobs.promise(name, ticket, cost)
            used[name] = used.get(name, 0) + cost
        return True

    def _try_reserve_costs(self, ticket: Ticket, job: Job, limits: tuple[str, ...]) -> bool:
        """Record a job's costs if it fits; else save the limit's room for it and return False."""
        costs = {name: self._get_cost(name, ticket, job) for name in limits}
        for name, cost in costs.items():
            room = (self._get_room(name) or 0) - self._used.get(name, 0)
            if not self._usage.fits(name, ticket, cost, room):
                self._saving.add(name)
                return False
        self._used_by_cost |= dict.fromkeys(limits)
        if costs := {name: cost for name, cost in costs.items() if cost > 1}:
            self._costs[ticket] = costs
        return True

    def _lacks_cost(self, job: Job) -> bool:
        """Tell whether a limit needs a cost that is in neither the job's arguments nor headers."""
        limits = self._mirror.terms(job.limits).with_costs
        return any(self._usage.rules.cost(name, job) is None for name in limits)

    def _get_cost(self, limit: str, ticket: Ticket, job: Job) -> int:
        """Return a job's cost under a limit; 1, with a warning, if it has no valid cost."""
        cost = self._usage.rules.cost(limit, job) or self._usage.rules.cost(
            limit, self._defaults.add_to(job)
        )
        if cost is None:
            message = "a job has no valid cost for its limit; using a cost of 1"
            log.warning(message, job=str(job_of(ticket)), name=job.name, limit=limit)
        return cost or 1

    def _undo(self, ticket: Ticket, limits: tuple[str, ...]) -> None:
        """Put back a job whose admission has failed, and return its slots and tokens."""
        self._backlog.put_back(ticket, limits)
        for name in limits:
            self._usage.withdraw(name, ticket)
            cost = self._costs.get(ticket, {}).get(name, 1)
            self._usage.buckets.refund(name, ticket if ticket in self._metered else None, cost)
            self._lanes.wake(name)

    def _require_rules_unchanged(self, limits: tuple[str, ...]) -> tuple[Compare, ...]:
        """Return the fence, and the conditions that these limits have the mirrored rules."""
        return (self._fence, *self._mirror.terms(limits).unchanged)

    def _spend_tokens(self, refilled: list[str]) -> list[PendingTxn]:
        """Spend this round's tokens; return transactions that store buckets or drop full ones."""
        tenure = self._tenure
        mirror = self._mirror
        txns = []
        usage = self._usage
        now_unix_ms = self._now_unix_ms
        metered: dict[str, list[Ticket]] = {}
        for ticket, limits in self._metered.items():
            for name in limits:
                metered.setdefault(name, []).append(ticket)
        unused_limits = [name for name in refilled if name not in self._used]
        full_limits = dict.fromkeys(
            name for name in unused_limits if usage.buckets.drop_bucket(name, now_unix_ms)
        )
        unsaved_limits = [
            name for name in unused_limits if name not in full_limits and self._is_unsaved(name)
        ]
        for name in (*filter(self._looked_at.__contains__, self._used), *unsaved_limits):
            spent_units = self._used.get(name, 0)
            operations = _spend_and_build_bucket_ops(
                tenure=tenure,
                mirror=mirror,
                name=name,
                now_unix_ms=now_unix_ms,
                count=spent_units,
                metered=metered.get(name, ()),
            )
            if operations:
                txns.append(PendingTxn(self._require_rules_unchanged((name,)), operations))
        deletions = (
            settlement_ops(tenure.places, name, mirror.revision, None) for name in full_limits
        )
        return txns + [PendingTxn((self._fence,), operations) for operations in deletions]

    def _is_unsaved(self, name: str) -> bool:
        """Tell whether to store a bucket; its token log does not matter while jobs wait for it."""
        usage = self._usage
        now_unix_ms = self._now_unix_ms
        if usage.buckets.is_unsaved(name, now_unix_ms):
            return True
        return not (self._lanes.needs(name) or usage.buckets.is_settled(name, now_unix_ms))


def _spend_and_build_bucket_ops(
    tenure: Tenure,
    mirror: LimitMirror,
    name: str,
    now_unix_ms: int,
    count: int = 0,
    metered: Sequence[Ticket] = (),
) -> tuple[TxnOp, ...]:
    """Spend tokens like `RateBuckets`; return the operations that store the bucket, if any."""
    if (bucket := mirror.usage.buckets.spend(name, count, now_unix_ms, metered)) is None:
        return ()
    missing_tokens = mirror.usage.buckets.lacking(name, now_unix_ms)
    return settlement_ops(tenure.places, name, mirror.revision, bucket, missing_tokens)


def _find_individual_admissions(jobs: _Parked) -> set[Ticket]:
    """Return the jobs that must be admitted individually.

    These are the jobs of queues with few chosen jobs, and of lanes in which any job needs its own
    transaction. That job would otherwise overtake the older jobs of its lane.
    """
    sizes = Counter([ticket[ITEM_CHARS:] for ticket in jobs])
    mixed_lanes = {
        (ticket[ITEM_CHARS:], job.limits)
        for ticket, (kv, job) in jobs.items()
        if not can_admit_many(job, kv)
    }
    small_queues = {queue for queue, size in sizes.items() if size < BULK_JOBS_MIN}
    if not (mixed_lanes or small_queues):
        return set()
    individual_tickets = set()
    for ticket, (_, job) in jobs.items():
        queue = ticket[ITEM_CHARS:]
        if queue in small_queues or (queue, job.limits) in mixed_lanes:
            individual_tickets.add(ticket)
    return individual_tickets


def _select_failed(tickets: Iterable[Ticket], done: Iterable[bool]) -> list[Ticket]:
    return [ticket for ticket, is_done in zip(tickets, done, strict=True) if not is_done]


def _build_add_queue_limit_txn(places: Places, job_id: JobId, kv: KeyValue, job: Job) -> PendingTxn:
    """Build the transaction that adds a queue's new limit to the limits of a parked job."""
    operations = into_line(places, job_id, job, queue_limited=True)
    return PendingTxn((ops.modified(kv.key, "==", kv.mod_revision),), tuple(operations))


async def park_ready(tenure: Tenure, queue: str) -> None:
    """Park all ready jobs of `queue` that are not under the queue's limit yet.

    No effect if the queue has no limit, or no longer has one.

    Raises:
        NotLeader: the term is over.
    """
    queue_keys = tenure.places.queue(queue)
    if not (await tenure.client.get(queue_keys.limit)).kvs:
        return
    async for page in Pages(tenure.client, queue_keys.ready, limit=PAGE_JOBS):
        txns: list[PendingTxn] = []
        for kv in page.kvs:
            job = decode_job(kv.value)
            if job is not None and queue_limit(queue) not in job.limits:
                job_id = JobId(queue, kv.key.removeprefix(queue_keys.ready).decode())
                txns.append(park(tenure.places, job_id, kv, job))
        await commit_txns(tenure, txns)
