"""A simple model of the job framework, which checks every revision of the store.

It does not know the steps of jobs, only the rules that always hold. A job is in one place, moves
only according to the table of states, has exactly the index entries for its place, and ends once. A
unique key belongs to one job, and a limit is never exceeded.

Call `feed` with the events of whole revisions, starting with the first. It raises Violation.
"""

from collections import Counter, defaultdict
from collections.abc import Container, Iterable
from enum import Enum
from operator import attrgetter
from typing import NoReturn

from attrs import define, field

from coord.protocol.model import Cause, Event, EventKind, KeyValue
from coord.workers.jobs.fields.headers import LENT_KEY, SCHEDULE_RULE, STAGE_KEY
from coord.workers.jobs.fields.limit_names import rule_names
from coord.workers.jobs.job import Job, JobId, JobOutcome, decode_job, decode_outcome
from coord.workers.jobs.keys import Places, unique_of
from coord.workers.jobs.lifecycle.error_kinds import build_index_error_op, is_retrying
from coord.workers.jobs.operations.debounce import is_debounced
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.states import ENDED, TRANSITIONS, State
from coord.workers.limits.rule import rule_for, stored_rule
from simulation.cluster.violation import Violation
from simulation.jobs.job_keys import JobKey, Kind, parse_job_key

_ALLOWED = {(state, after) for (state, _), afters in TRANSITIONS.items() for after in afters}
_PLACES = {
    Kind.READY: State.READY,
    Kind.HELD: State.RUNNING,
    Kind.LATER: State.LATER,
    Kind.PARKED: State.PARKED,
    Kind.DEAD: State.DEAD,
}


class Gone(Enum):
    """The state of a job that is no longer stored."""

    GONE = "gone"


Stand = State | Gone


@define
class Entry:
    """The known data of one job."""

    state: Stand
    job: Job
    endings: list[JobOutcome] = field(factory=list)
    holders: list[str] = field(factory=list)
    """The worker of each claim."""
    replays: int = 0
    is_keyless: bool = False
    """Whether it was woken or cancelled as a pending spawn, and so never got its unique key."""
    has_outdated_left_entry: bool = False
    """Whether a newer debounced call replaced it while a worker had taken its `left` entry."""


class JobRules:
    """The model described in the module."""

    def __init__(self, places: Places, refused_purges: Container[bytes] = ()) -> None:
        """Prepare; `refused_purges` has the keys of jobs for whose records there was no space."""
        self.jobs: dict[JobId, Entry] = {}
        self.revision = 0
        self._places = places
        self._refused_purges = refused_purges
        self._keys: dict[bytes, KeyValue] = {}
        self._job_keys: dict[JobId, dict[bytes, JobKey]] = defaultdict(dict)
        self._unique: Counter[str] = Counter()
        self._admitted: Counter[str] = Counter()

    def feed(self, events: Iterable[Event]) -> None:
        """Check the events of one revision.

        Raises:
            Violation: a rule does not hold afterwards.
        """
        touched: dict[JobId, list[tuple[Event, JobKey]]] = defaultdict(list)
        for event in events:
            self.revision = event.kv.mod_revision
            job_key = parse_job_key(self._places, event.kv.key)
            self._take(event, job_key)
            if job_key is not None:
                touched[job_key.job].append((event, job_key))
        for job_id, changes in touched.items():
            self._check_job(job_id, changes)
        self._check_shared([job_key for changes in touched.values() for _, job_key in changes])

    def counts(self) -> Counter[Stand]:
        """Return the number of jobs in each state."""
        return Counter(entry.state for entry in self.jobs.values())

    def leftovers(self) -> list[bytes]:
        """Return all index keys; there must be none once all jobs and periods have ended."""
        return [
            key
            for job_keys in self._job_keys.values()
            for key, job_key in job_keys.items()
            if job_key.is_index
        ]

    def _take(self, event: Event, job_key: JobKey | None) -> None:
        """Apply one event to the model's keys, and to its counts of unique keys and admissions."""
        key = event.kv.key
        is_put = event.kind is EventKind.PUT
        count_change = is_put - (key in self._keys)
        if is_put:
            self._keys[key] = event.kv
        else:
            del self._keys[key]
        if job_key is None:
            return
        if is_put:
            self._job_keys[job_key.job][key] = job_key
        else:
            self._job_keys[job_key.job].pop(key, None)
        if job_key.kind is Kind.UNIQUE:
            self._unique[job_key.of] += count_change
        elif job_key.kind is Kind.ADMITTED:
            self._admitted[job_key.of] += count_change

    def _check_job(self, job_id: JobId, changes: list[tuple[Event, JobKey]]) -> None:
        locations = [
            (key, job_key)
            for key, job_key in self._job_keys[job_id].items()
            if job_key.kind in _PLACES
        ]
        if len(locations) > 1:
            self._fail(job_id, f"stands in {[key for key, _ in locations]}")
        outcome = self._ending(job_id)
        state: Stand = Gone.GONE
        if locations:
            state = _PLACES[locations[0][1].kind]
            if outcome is not None and state is not State.DEAD:
                self._fail(job_id, f"is {state.value} and has ended")
        elif outcome is not None:
            state = outcome.state
        job = decode_job(self._keys[locations[0][0]].value) if locations else None
        self._check_error(job_id, state, job)
        before = self.jobs.get(job_id)
        was_over = before is not None and (before.state in ENDED or before.state is Gone.GONE)
        entry = self._move(job_id, state, job, changes)
        if entry is not None:
            self._check_index(job_id, entry, was_over=was_over)

    def _check_error(self, job_id: JobId, state: Stand, job: Job | None) -> None:
        error_keys = [
            key for key, job_key in self._job_keys[job_id].items() if job_key.kind is Kind.ERROR
        ]
        wanted = []
        if job and (state is State.DEAD or (state is State.LATER and is_retrying(job))):
            wanted = [build_index_error_op(self._places, job_id, job, state).key]
        if error_keys != wanted:
            self._fail(job_id, f"is {state.value}, and indexed by its error as {error_keys}")

    def _ending(self, job_id: JobId) -> JobOutcome | None:
        at = self._places.queue(job_id.queue)
        kv = self._keys.get(at.done + job_id.item.encode())
        return decode_outcome(kv.value) if kv else None

    def _move(
        self, job_id: JobId, state: Stand, job: Job | None, changes: list[tuple[Event, JobKey]]
    ) -> Entry | None:
        """Check and record a job's change of state; return its entry, if the job is known."""
        entry = self.jobs.get(job_id)
        if entry is None:
            if state is Gone.GONE:
                return None  # an index entry without a job was deleted
            handed = state is State.RUNNING and any(e.cause is Cause.CLAIMED for e, _ in changes)
            waits = state in (State.READY, State.LATER, State.PARKED)
            if job is None or not (waits or handed):
                self._fail(job_id, f"was never enqueued and is {state.value}")
            entry = self.jobs[job_id] = Entry(state, job)
        elif state is not entry.state and not self._may(entry, state, changes):
            self._fail(job_id, f"went from {entry.state.value} to {state.value}")
        self._note(job_id, entry, state, changes)
        entry.state = state
        entry.job = job or entry.job
        return entry

    def _may(self, entry: Entry, state: Stand, changes: list[tuple[Event, JobKey]]) -> bool:
        """Whether a job may change to a state: by the table, or because it is not stored."""
        if state is not Gone.GONE:
            kept = any(job_key.kind is Kind.KEPT for _, job_key in changes)
            return (entry.state, state) in _ALLOWED or (entry.state is Gone.GONE and kept)
        if entry.state in ENDED:
            purged = (Cause.EXPIRED, Cause.DELETED)
            return all(e.cause in purged for e, s in changes if s.kind is Kind.DONE)
        if any(e.kv.key in self._refused_purges for e, s in changes if s.kind in _PLACES):
            return True
        return entry.job.result_ttl_ms == 0 or any(
            job_key.kind is Kind.SPAWN for _, job_key in changes
        )

    def _note(
        self, job_id: JobId, entry: Entry, state: Stand, changes: list[tuple[Event, JobKey]]
    ) -> None:
        """Record the claims, outcomes and replays of one revision in a job's entry."""
        for event, job_key in changes:
            if event.kind is not EventKind.PUT:
                continue
            if job_key.kind is Kind.HELD and event.cause is Cause.CLAIMED:
                entry.holders.append(job_key.of)
            if job_key.kind is not Kind.DONE:
                continue
            outcome = decode_outcome(event.kv.value)
            if outcome is not None and _keeps_failure(entry, outcome):
                continue
            if outcome is None or entry.state in ENDED or entry.state is Gone.GONE:
                self._fail(job_id, f"ended a second time: {outcome}")
            entry.endings.append(outcome)
        was_over = entry.state in ENDED or entry.state is Gone.GONE
        if was_over and state in (State.READY, State.PARKED):
            entry.replays += 1

    def _check_index(self, job_id: JobId, entry: Entry, *, was_over: bool) -> None:
        """Compare the index entries of a job with those it must have in its place."""
        job = entry.job
        state = entry.state
        indexed: dict[Kind, set[str]] = defaultdict(set)
        for job_key in self._job_keys[job_id].values():
            indexed[job_key.kind].add(job_key.of)
        limits = set(job.limits)
        is_over = state in ENDED or state is Gone.GONE
        # Only the worker that has taken an entry can delete it. It reads the job again first.
        is_taken = any(b"/taken/" in key for key in self._job_keys[job_id])
        entry.has_outdated_left_entry = bool(indexed[Kind.LEFT]) and (
            entry.has_outdated_left_entry
            or (is_taken and is_debounced(job) and bool(indexed[Kind.WAITING]))
        )
        is_left = indexed[Kind.LEFT] and not (
            entry.has_outdated_left_entry and indexed[Kind.WAITING]
        )
        keeps_admission = state is State.PARKED and is_left and indexed[Kind.ADMITTED]
        is_admitted = state in (State.READY, State.RUNNING) or keeps_admission
        wanted = {
            Kind.WAITING: limits if state is State.PARKED and not is_left else set(),
            Kind.ADMITTED: limits if is_admitted else set(),
            Kind.DUE_RUN: {str(job.due_unix_ms)} if state is State.LATER else set(),
            Kind.GROUP_OPEN: {job.group} if job.group and not is_over else set(),
            Kind.GROUP_ENDED: {job.group} if job.group and is_over else set(),
        }
        self._check_admission_leases(job_id, state, indexed[Kind.ADMITTED])
        is_pending = bool(indexed[Kind.SPAWN]) and state is State.LATER
        entry.is_keyless |= bool(indexed[Kind.SPAWN]) and not is_pending
        if is_pending:
            wanted[Kind.DUE_RUN] = set()
        if job.is_staged and job.unique and is_over and not indexed[Kind.GROUP_ENDED]:
            wanted[Kind.GROUP_ENDED] = set()  # another job with its key stands for it
        if job.has_parent:  # its parent deletes the group when it ends, or saves a position
            if not indexed[Kind.GROUP_OPEN] and not indexed[Kind.GROUP_ENDED]:
                del wanted[Kind.GROUP_OPEN], wanted[Kind.GROUP_ENDED]
        elif state is Gone.GONE and not job.is_staged:
            del wanted[Kind.GROUP_ENDED]  # stored for a while, like the ending
        elif job.is_staged and was_over and is_over:
            del wanted[Kind.GROUP_ENDED]  # deleted when its stage runs again
        for kind, expected in wanted.items():
            if indexed[kind] != expected:
                self._fail(
                    job_id, f"is {state.value}; {kind.value}: {indexed[kind]}, not {expected}"
                )
        if is_over and (indexed[Kind.DUE_EXPIRE] or indexed[Kind.CANCEL]):
            self._fail(job_id, f"is {state.value}, and is yet to expire or be cancelled")
        if job.unique and not job.unique_until_unix_ms:
            self._check_unique(job_id, entry, indexed[Kind.UNIQUE], has_none=is_over or is_pending)

    def _check_admission_leases(self, job_id: JobId, state: Stand, limits: set[str]) -> None:
        """Check that the admission of a parked job expires, and that of a ready job does not."""
        for limit in sorted(limits):
            lease = self._keys[self._places.admitted(limit) + job_id.encode()].lease
            if state is (State.READY if lease else State.PARKED):
                self._fail(job_id, f"is {state.value}; admitted under {limit} with lease {lease}")

    def _check_unique(self, job_id: JobId, entry: Entry, keys: set[str], *, has_none: bool) -> None:
        expected = set() if has_none else {entry.job.unique}
        if entry.state is State.RUNNING and SCHEDULE_RULE in entry.job.headers:
            # It may also hold the key that its function declares, but only under a lease.
            keys = keys - {
                job_key.of
                for key, job_key in self._job_keys[job_id].items()
                if job_key.kind is Kind.UNIQUE and self._keys[key].lease
            }
        if not has_none and entry.job.is_durable:  # it keeps that key, until it ends
            keys = keys - {entry.job._declared_key}
        is_passed_on = is_debounced(entry.job) and not keys
        # A replayed job of a schedule, a stage or a parent does not get its key back.
        if keys != expected and not (entry.replays or entry.is_keyless or is_passed_on):
            self._fail(job_id, f"is {entry.state.value}; unique: {keys}")

    def _shares(self, job_key: JobKey) -> bool:
        """Tell whether a unique key is that of a schedule, which the runs of a backfill share."""
        run = run_of(self.jobs[job_key.job].job)
        return run is not None and run.cause == "backfill" and job_key.of == unique_of(run.schedule)

    def _borrows_from_ended_job(self, job_key: JobKey) -> bool:
        """Tell whether a schedule's or stage's job has its key in the window of an ended job."""
        job = self.jobs[job_key.job].job
        other_states = [
            self.jobs[job_id].state
            for job_id, job_keys in self._job_keys.items()
            for other in job_keys.values()
            if job_id != job_key.job and (other.kind, other.of) == (Kind.UNIQUE, job_key.of)
        ]
        may_borrow = SCHEDULE_RULE in job.headers or STAGE_KEY in job.headers
        is_borrowed = may_borrow and job.unique != job_key.of
        return is_borrowed and all(state is Gone.GONE or state in ENDED for state in other_states)

    def _is_lent(self, unique: str) -> bool:
        """Tell whether a key has one holder, which knows that it has lent it, and one borrower."""
        entries = [
            self.jobs[job_id]
            for job_id, job_keys in self._job_keys.items()
            if any((key.kind, key.of) == (Kind.UNIQUE, unique) for key in job_keys.values())
        ]
        jobs = [each.job for each in entries if each.state not in (Gone.GONE, *ENDED)]
        lenders = sum(job.unique == unique and LENT_KEY in job.headers for job in jobs)
        borrowers = sum(
            job.unique != unique and (SCHEDULE_RULE in job.headers or STAGE_KEY in job.headers)
            for job in jobs
        )
        return (len(jobs), lenders, borrowers) == (2, 1, 1)

    def _check_shared(self, job_keys: list[JobKey]) -> None:
        """Check the rules that span several jobs: unique keys and concurrency limits."""
        for job_key in job_keys:
            if (
                job_key.kind is Kind.UNIQUE
                and self._unique[job_key.of] > 1
                and not self._shares(job_key)
                and not self._borrows_from_ended_job(job_key)
                and not self._is_lent(job_key.of)
            ):
                self._fail(job_key.job, f"is not the only one with the unique key {job_key.of}")
            if job_key.kind is not Kind.ADMITTED:
                continue
            kvs = {name: self._keys.get(self._places.rule(name)) for name in rule_names(job_key.of)}
            rules = {name: stored_rule(name, kv) for name, kv in kvs.items() if kv}
            rule = rule_for(job_key.of, rules).rule
            admission = self._keys.get(
                self._places.admitted(job_key.of) + str(job_key.job).encode()
            )
            grew = admission is not None and admission.create_revision == self.revision
            if rule and rule.concurrency and grew and self._admitted[job_key.of] > rule.concurrency:
                self._fail(
                    job_key.job, f"is one too many under {job_key.of}: {self._admitted[job_key.of]}"
                )

    def _fail(self, job_id: JobId, what: str) -> NoReturn:
        raise Violation(f"revision {self.revision}: job {job_id} {what}")


def _keeps_failure(entry: Entry, outcome: JobOutcome) -> bool:
    """Tell whether a repair has turned a stage's dead job into a cancelled one, with its error."""
    if entry.state is not State.DEAD or not entry.job.is_staged:
        return False
    attempt_of = attrgetter("token", "attempt", "cause", "log", "history", "ended_unix_ms")
    return outcome.state is State.CANCELLED and attempt_of(outcome) == attempt_of(entry.endings[-1])
