"""Checks the jobs in the log of a run, in addition to what `JobRules` checks for each revision.

`JobRules` (`simulation.jobs.job_rules`) checks states, index entries, endings, unique keys
and limits. This module checks that no job is claimed from a closed queue, has too many attempts,
starts before its time, or is created twice, and that no rate is exceeded. It also compares
everything that programs were told with the log.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence

from coord.protocol.model import Cause, Event, EventKind
from coord.workers.gates.gate import Gate, GateState, decode
from coord.workers.jobs.job import JobId, JobOutcome, decode_job, encode_outcome, enqueued_revision
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import ENDED, State
from coord.workers.limits.rule import Rule, decode_rule
from coord.workers.limits.token_log import refund_in
from simulation.cluster.violation import Violation
from simulation.jobs.functions import CHILD
from simulation.jobs.job_keys import JobKey, Kind, parse_job_key
from simulation.jobs.job_rules import Gone, JobRules
from simulation.jobs.loss_rules import LossRules
from simulation.jobs.play import Play
from simulation.jobs.schedule_programs import START_UNIX_MS
from simulation.recipes.hold_checks import Observations
from simulation.recipes.key_history import key_lifetimes

_HISTORY_MIN = 30  # revisions that any simulated cluster keeps
# Bounds on the speed of a simulated clock, relative to true time.
_FASTEST = 1.0501
_SLOWEST = 0.9499


class JobLog:
    """The jobs of one space, as in the log."""

    def __init__(self, told: Observations, play: Play | Places) -> None:
        places = play if isinstance(play, Places) else play.places
        self.rules = JobRules(places, told.journal.refused_purges)
        self.losses = LossRules(places, history_revisions=_HISTORY_MIN)
        self.counts: Counter[str] = Counter()
        self._observations = told
        self._places = places
        self._shut: dict[str, set[bytes]] = defaultdict(set)
        self._batch_gates: set[bytes] = set()
        """The gates that do not hold back jobs that were claimed before, as "gate-NAME"."""
        self._batch_revisions: dict[bytes, int] = {}
        self._made: dict[str, JobId] = {}
        self._rates: dict[str, _Rate] = {}

    def read(self) -> None:
        """Check the whole log.

        Raises:
            Violation: a rule does not hold.
        """
        for revision in sorted(self._observations.events):
            events = [
                event
                for event in self._observations.events[revision]
                if event.kv.key.startswith(self._places.space)
            ]
            if events:
                self._take(revision, events)

    def _has_refund(self, events: Sequence[Event], limit: str) -> bool:
        """Whether a worker returns the token of a job that it postpones or leaves."""
        token_log = self._places.spent(limit)
        return any(
            event.kv.key.startswith(token_log) and refund_in(event.kv.value) for event in events
        )

    def _take(self, revision: int, events: Sequence[Event]) -> None:
        """Check the events of one revision, and update the known closures and rates."""
        parsed = [(event, parse_job_key(self._places, event.kv.key)) for event in events]
        changes = [(event, job_key) for event, job_key in parsed if job_key is not None]
        now_ms = self._observations.seen_ms[revision]
        self._check_times(revision, changes, now_ms)
        were_ready = {
            s.job for e, s in changes if s.kind is Kind.READY and e.cause is Cause.DELETED
        }
        known = len(self.rules.jobs)
        self.rules.feed(events)
        self.losses.feed(events)
        for job_id in list(self.rules.jobs)[known:]:
            self._check_new(revision, job_id)
        for event, job_key in changes:
            if event.kind is EventKind.PUT and job_key.kind is Kind.HELD and event.kv.version == 1:
                self._check_claim(event, job_key)
            if job_key.kind is Kind.ADMITTED and (rate := self._rates.get(job_key.of)):
                if event.kind is EventKind.PUT and event.kv.version == 1:  # not a reported start
                    rate.let_pass(job_key, now_ms)
                elif event.kind is EventKind.DELETE:
                    is_unused = job_key.job in were_ready or self._has_refund(events, job_key.of)
                    rate.let_go(job_key, is_unused=is_unused)
            if job_key.kind is Kind.READY and event.cause is Cause.EXPIRED:
                self.counts["claims that ended with a lease"] += 1
        for event, other in parsed:
            if other is None:
                self._note_closures_and_rules(event, now_ms)

    def _check_times(
        self, revision: int, changes: list[tuple[Event, JobKey]], now_ms: float
    ) -> None:
        """Check that a job leaves later/ only when its time has come by some clock."""
        left = {s.job for e, s in changes if s.kind is Kind.LATER and e.kind is EventKind.DELETE}
        for event, job_key in changes:
            is_in_line = job_key.kind in (Kind.READY, Kind.PARKED) and event.kind is EventKind.PUT
            if not is_in_line or job_key.job not in left:
                continue
            job = decode_job(event.kv.value) or self.rules.jobs[job_key.job].job
            due_ms = job.due_unix_ms - START_UNIX_MS  # 0 if it was woken
            self.counts["jobs that fell due"] += 1
            if due_ms > now_ms * _FASTEST + 1:
                raise Violation(f"{job_key.job}: due at {due_ms}, in line at {now_ms} ({revision})")

    def _check_new(self, revision: int, job_id: JobId) -> None:
        job = self.rules.jobs[job_id].job
        holders = self.rules.jobs[job_id].holders
        self.counts["jobs made"] += 1
        if holders:
            self.counts["jobs made in a worker's hands"] += 1
        self.counts["jobs made by jobs"] += str(job.args.get("body", "")).endswith(CHILD)
        body = job.args.get("body")
        if not isinstance(body, str):
            return
        if body in self._made:
            raise Violation(f"{body} was made twice: {self._made[body]}, {job_id} ({revision})")
        self._made[body] = job_id

    def _check_claim(self, event: Event, job_key: JobKey) -> None:
        kv = event.kv
        queue = job_key.job.queue
        self.counts["claims"] += 1
        job = decode_job(kv.value)
        if job is None:
            raise Violation(f"{kv} is no job")
        self.counts["claims only to be buried"] += job.tries + job.started_claim >= job.attempts_max
        if kv.claims > 1 and self.rules.jobs[job_key.job].holders[-2:] == [job_key.of] * 2:
            self.counts["claims made again by the worker that had lost them"] += 1
            return  # a closed queue does not stop the jobs that have begun
        enqueued = enqueued_revision(job_key.job.item.encode())
        blocking_keys = {
            key
            for key in self._shut[queue]
            if self._batch_revisions.get(key.rpartition(b"/")[2], 0) < enqueued
        }
        if len(self.rules.jobs[job_key.job].holders) > 1 and blocking_keys:
            self.counts["claims of released jobs from a closed queue"] += 1
            blocking_keys = {
                key for key in blocking_keys if key.rpartition(b"/")[2] not in self._batch_gates
            }
        if blocking_keys:
            raise Violation(f"{job_key.job}: claimed while shut by {blocking_keys}: {kv}")

    def _note_closures_and_rules(self, event: Event, now_ms: float) -> None:
        parts = event.kv.key.removeprefix(self._places.space).decode().split("/")
        is_put = event.kind is EventKind.PUT
        match parts:
            case ["queue", queue, "shut", _]:
                (self._shut[queue].add if is_put else self._shut[queue].discard)(event.kv.key)
                self.counts["times a queue was shut"] += is_put
            case ["gate", "now", name, "spec"]:
                gate = decode(event.kv.value, Gate)
                reason = b"gate-" + name.encode()
                passes = gate is not None and gate.rearm == "empty" and not gate.hold_returned
                (self._batch_gates.add if passes else self._batch_gates.discard)(reason)
            case ["gate", "now", name, "state"]:
                state = decode(event.kv.value, GateState) or GateState(False, 0)
                self._batch_revisions[b"gate-" + name.encode()] = state.batch_revision
            case ["limit", limit, "rule"]:
                self._rates.pop(limit, None)
                rule = decode_rule(event.kv.value) if is_put else None
                if rule is not None and rule.rate:
                    self._rates[limit] = _Rate(rule, now_ms)

    # --- at the end -----------------------------------------------------------------------------

    def check_end(self) -> None:
        """Check that all jobs have ended, and that programs were told the truth.

        Raises:
            Violation: a rule does not hold.
        """
        for job_id, entry in self.rules.jobs.items():
            if entry.state is not Gone.GONE and entry.state not in ENDED:
                raise Violation(f"{job_id} is {entry.state.value} when all is over")
            state = entry.state if isinstance(entry.state, State) else None
            self.counts[f"jobs {state.value if state else 'gone'} in the end"] += 1
            if len(entry.endings) > entry.replays + 1:
                raise Violation(f"{job_id}: {entry.replays} replays, endings {entry.endings}")
            for outcome in entry.endings:
                self.counts[f"endings: {outcome.state.value}"] += 1
        leftovers = self.rules.leftovers()
        if leftovers:
            raise Violation(f"left over: {leftovers}")
        self.check_observations()

    def check_observations(self) -> None:
        """Check that programs were told the truth.

        Raises:
            Violation: one was not.
        """
        self._check_orders()
        self._check_receipts()
        self._check_attempts()
        steward_keys = key_lifetimes(self._observations.events, self._places.steward)
        self.counts["stewards' places in line"] = len(steward_keys)
        self.counts["stewards lost"] = sum(event.cause is Cause.EXPIRED for event in steward_keys)

    def _check_orders(self) -> None:
        for order in self._observations.journal.orders:
            if order.queue != self._places.space:
                continue
            body = order.body.decode()
            if order.id is None:
                self.counts["unacknowledged jobs that were made"] += body in self._made
                self.counts["unacknowledged jobs that were not"] += body not in self._made
                continue
            job_id = JobId.parse(order.id)
            entry = self.rules.jobs.get(job_id)
            if entry is None:
                raise Violation(f"{order} is not in the log")
            self.counts["jobs acknowledged"] += 1
            if self._made.get(body) != job_id and not entry.job.unique:
                raise Violation(f"{order}, and the log has {self._made.get(body)}")

    def _check_receipts(self) -> None:
        for receipt in self._observations.journal.receipts:
            if not receipt.key.startswith(self._places.space):
                continue
            job_id = JobId.parse(receipt.key.removeprefix(self._places.space).decode())
            if receipt.value not in map(encode_outcome, self._list_outcomes(job_id)):
                raise Violation(f"{receipt}, and the log says {self.rules.jobs[job_id]}")
            self.counts["endings told"] += 1

    def _list_outcomes(self, job_id: JobId) -> list[JobOutcome]:
        """Return the outcomes that a wait may give: a redirect stands for those of its target."""
        outcomes = []
        job_ids = [job_id]
        for current in job_ids:
            for outcome in self.rules.jobs[current].endings:
                if not outcome.moved_to:
                    outcomes.append(outcome)
                elif outcome.moved_to not in job_ids:
                    job_ids.append(JobId.parse(outcome.moved_to))
        return outcomes

    def _check_attempts(self) -> None:
        """Check that all jobs that ran are in the log, and had no more attempts than allowed."""
        for run in self._observations.journal.deliveries:
            if run.queue != self._places.space:
                continue
            entry = self.rules.jobs.get(JobId.parse(run.id))
            if entry is None or run.attempt > entry.job.attempts_max:
                raise Violation(f"{run} was started, and the log says {entry}")
            self.counts["attempts started"] += 1


class _Rate:
    """The jobs admitted by a rate since its rule was set, with tolerance for the clocks."""

    def __init__(self, rule: Rule, since_ms: float) -> None:
        self._rule = rule
        self._since_ms = since_ms
        self._passed = 0
        self._admitted: set[JobId] = set()

    def let_go(self, job_key: JobKey, *, is_unused: bool) -> None:
        """Note the end of an admission; an unclaimed or refunded job gives its token back."""
        self._passed -= is_unused and job_key.job in self._admitted
        self._admitted.discard(job_key.job)

    def let_pass(self, job_key: JobKey, now_ms: float) -> None:
        """Count one more job.

        Raises:
            Violation: it exceeds the rate by every clock.
        """
        self._passed += 1
        self._admitted.add(job_key.job)
        rule = self._rule
        elapsed_ms = now_ms * _FASTEST - self._since_ms * _SLOWEST
        most = rule.burst_max + rule.rate * elapsed_ms / rule.period_ms + 1
        if self._passed > most:
            raise Violation(
                f"{job_key} at {now_ms}: {self._passed} passed, {most:.1f} may ({rule})"
            )


def check_jobs(told: Observations, play: Play) -> Counter[str]:
    """Check everything that happened to the jobs of a play.

    Returns:
        Counters of what happened, by name.

    Raises:
        Violation: a rule does not hold.
    """
    log = verify_history(told, play)
    starts = Counter(run.id for run in told.journal.deliveries if run.queue == play.space)
    if wrong := log.losses.verify(log.rules.jobs, starts):
        raise Violation(wrong[0])
    log.counts.update(log.losses.counts)
    return Counter({f"{play.name}: {what}": number for what, number in log.counts.items()})


def verify_history(told: Observations, play: Play) -> JobLog:
    """Return the checked log of a play's jobs."""
    log = JobLog(told, play)
    log.read()
    log.check_end()
    return log
