"""The log of a run, arranged for the checks: where each job was, and what each other key held.

It reads the places of jobs and nothing of their index entries, on which the product relies.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise

from attrs import Factory, define, evolve, frozen

from coord.protocol.model import Event, EventKind
from coord.workers.gates.gate import Gate, GatePlaces, GateState, decode
from coord.workers.jobs.job import Job, JobId, JobOutcome, decode_job, decode_outcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import ENDED, State
from coord.workers.limits.rule import Limit, decode_rule
from simulation.jobs.schedule_programs import START_UNIX_MS

PLACES = Places()
GATES = GatePlaces(PLACES)
IN_LINE = (State.READY, State.PARKED)
_FILLING = b"group/@filling/"
# The keys that are kept besides those of queues and rules.
_KEPT = (b"gate/now/", b"pipeline/", b"schedule/spec/", b"signal/", _FILLING)


def run_ms(unix_ms: int) -> int:
    """Return a Unix time as the time since the start of the run."""
    return unix_ms - START_UNIX_MS


@frozen
class Stay:
    """A job in one place with one value, from a revision until its next stay.

    Attributes:
        state: None for a job that was deleted.
        worker: the worker that holds it.
        was_claimed: whether it was claimed before, since its enqueuing or replay.
        is_pending: whether it is a spawn that waits for the policy of its unique key.
        in_line_since: the revision since which it is ready or parked; for a claim, since which it
            was. 0 in other places.
        is_left: whether a worker that lacks its function has parked it for another one.
    """

    revision: int
    at_ms: float
    state: State | None
    job: Job
    worker: str = ""
    ending: JobOutcome | None = None
    was_claimed: bool = False
    is_pending: bool = False
    in_line_since: int = 0
    is_left: bool = False

    @property
    def is_open(self) -> bool:
        """Whether the job has not ended."""
        return self.state is not None and self.state not in ENDED

    @property
    def label(self) -> str:
        """The label of the call whose arguments the job has."""
        return str(self.job.args["label"])


@define
class JobTrace:
    """The stays of one job, oldest first."""

    id: JobId
    stays: list[Stay] = Factory(list)

    @property
    def first(self) -> Stay:
        """The stay with which it was enqueued."""
        return self.stays[0]

    @property
    def accepted(self) -> Stay:
        """Its first stay, or the second if it began as a pending spawn; see `History.accepted`."""
        return self.stays[1] if self.first.is_pending else self.first

    @property
    def last(self) -> Stay:
        """Its present stay."""
        return self.stays[-1]

    def at(self, revision: int) -> Stay | None:
        """Return its stay at a revision; None before it was enqueued."""
        index = bisect_right(self.stays, revision, key=lambda stay: stay.revision)
        return self.stays[index - 1] if index else None

    def is_open_at(self, revision: int) -> bool:
        """Tell whether it was enqueued and had not ended at a revision."""
        stay = self.at(revision)
        return stay is not None and stay.is_open

    def entries(self, *states: State) -> Iterator[Stay]:
        """Yield the stays with which it came into these states."""
        if self.first.state in states:
            yield self.first
        for before, stay in pairwise(self.stays):
            if stay.state in states and (stay.state, stay.worker) != (before.state, before.worker):
                yield stay

    def continued(self, claim: Stay) -> Stay | None:
        """Return the earlier claim that `claim` continues, if any.

        A claim continues another if the same worker lost the job with its lease, and then claimed
        it again unchanged.
        """
        last = [stay for stay in self.stays if stay.revision < claim.revision][-2:]
        if len(last) < 2 or last[0].worker != claim.worker or last[0].job != last[1].job:
            return None
        return [stay for stay in self.entries(State.RUNNING) if stay.revision < claim.revision][-1]

    def tokens(self, claim: Stay) -> list[int]:
        """Return the revisions of a claim and of all that have `continued` it."""
        tokens = [claim.revision]
        for later in self.entries(State.RUNNING):
            if (before := self.continued(later)) is not None and before.revision == tokens[-1]:
                tokens.append(later.revision)
        return tokens

    def replayed(self, revision: int) -> int:
        """Return the revision of its last replay up to a revision; 0 if there was none."""
        steps = pairwise(stay for stay in self.stays if stay.revision <= revision)
        return max((b.revision for a, b in steps if b.is_open and not a.is_open), default=0)

    def admitted(self, revision: int) -> int:
        """Return the revision at which it last ceased to be parked, up to a revision; or 0."""
        steps = pairwise(stay for stay in self.stays if stay.revision <= revision)
        left = (b for a, b in steps if a.state is State.PARKED and b.state is not State.PARKED)
        return max((stay.revision for stay in left), default=0)

    def charged(self, revision: int) -> int:
        """Like `admitted`, but without direct claims of a left job, which take no new token."""
        steps = pairwise(stay for stay in self.stays if stay.revision <= revision)
        admissions = (
            after.revision
            for before, after in steps
            if before.state is State.PARKED and after.state is not State.PARKED
            if not (before.is_left and after.state is State.RUNNING)
        )
        return max(admissions, default=0)


class History:
    """Call `feed` with the events of each revision.

    Attributes:
        traces: the jobs, in the order of enqueuing.
        changed_ms: when a job, gate, rule or pipeline has last changed.
    """

    def __init__(self) -> None:
        self.traces: dict[JobId, JobTrace] = {}
        self.changed_ms = 0.0
        self._values: dict[bytes, list[tuple[int, bytes | None]]] = defaultdict(list)
        self._shut: dict[str, dict[str, bytes]] = defaultdict(dict)

    def feed(self, events: Sequence[Event], now_ms: float) -> list[JobTrace]:
        """Add one revision; return the jobs that have a new stay."""
        moves: dict[JobId, dict[str, tuple[str, bytes]]] = {}
        pending: list[str] = []
        left_jobs: set[JobId] = set()
        for event in events:
            kv = event.kv
            is_put = event.kind is EventKind.PUT
            path = kv.key.removeprefix(PLACES.space)
            match path.decode().split("/"):
                case ["queue", queue, "ready" | "held" | "later" | "parked" as place, *by, item]:
                    puts = moves.setdefault(JobId(queue, item), {})
                    if is_put:
                        puts[place] = "".join(by), kv.value
                    continue
                case ["queue", queue, "left", _, "jobs", item] if is_put:
                    left_jobs.add(JobId(queue, item))
                    continue
                case ["spawn", _, job]:
                    pending += [job] if is_put else []
                    continue
                case ["queue", queue, "done", item] if is_put:
                    moves.setdefault(JobId(queue, item), {})["done"] = "", kv.value
                    continue
                case ["queue", queue, "dead", item] if not is_put:
                    moves.setdefault(JobId(queue, item), {})
                    continue
                case ["queue", queue, "shut", why]:
                    self._shut[queue][why] = kv.key
                case ["limit", _, "rule"]:
                    pass
                case _ if not path.startswith(_KEPT):
                    continue
            self._values[kv.key].append((kv.mod_revision, kv.value if is_put else None))
            self.changed_ms = now_ms
        for job_id, puts in moves.items():
            trace = self.traces.setdefault(job_id, JobTrace(job_id))
            stay = _stay(trace, puts, events[0].kv.mod_revision, now_ms)
            stay = evolve(stay, is_pending=job_id in pending, is_left=job_id in left_jobs)
            trace.stays.append(stay)
            self.changed_ms = now_ms
        return [self.traces[job_id] for job_id in moves]

    @property
    def accepted(self) -> list[JobTrace]:
        """The jobs, without spawns that are pending or were dropped, in the order of `accepted`."""
        traces = (
            trace
            for trace in self.traces.values()
            if any(stay.is_open and not stay.is_pending for stay in trace.stays[:2])
        )
        return sorted(traces, key=lambda trace: trace.accepted.revision)

    def jobs(self, revision: int, *states: State, queue: str = "") -> list[tuple[JobTrace, Stay]]:
        """Return the jobs that were in some states at a revision, in one queue or in all."""
        return [
            (trace, stay)
            for trace in self.traces.values()
            if queue in ("", trace.id.queue) and (stay := trace.at(revision))
            if stay.state in states
        ]

    def keys(self, prefix: bytes) -> list[bytes]:
        """Return the keys of gates, pipelines or signals that have ever been under a prefix."""
        return [key for key in self._values if key.startswith(prefix)]

    def changes(self, key: bytes) -> Sequence[tuple[int, bytes | None]]:
        """Return the revisions that have changed a key, with its values; None for a deletion."""
        return self._values.get(key, ())

    def written(self, key: bytes, revision: int) -> tuple[int, bytes | None]:
        """Return the last of the `changes` of a key up to a revision; 0 and None without one."""
        changes = self.changes(key)
        index = bisect_right(changes, revision, key=lambda change: change[0])
        return changes[index - 1] if index else (0, None)

    def value(self, key: bytes, revision: int) -> bytes | None:
        """Return the value of a key at a revision; None if it did not exist."""
        return self.written(key, revision)[1]

    def closed_by(self, queue: str, revision: int) -> list[str]:
        """Return what closed a queue at a revision: "pause", and "gate-NAME" for gates."""
        keys = self._shut[queue].items()
        return [why for why, key in keys if self.value(key, revision) is not None]

    def is_being_filled(self, queue: str, revision: int) -> bool:
        """Tell whether a stage was still enqueuing or retrying its jobs in a queue."""
        marks = self.keys(PLACES.space + _FILLING)
        return any(self.value(mark, revision) == f"{queue}/".encode() for mark in marks)

    def gate(self, name: str, revision: int) -> tuple[Gate, GateState] | None:
        """Return a gate and its state at a revision; None if it did not exist."""
        gate = decode(self.value(GATES.spec(name), revision) or b"", Gate)
        state = decode(self.value(GATES.state(name), revision) or b"", GateState)
        return (gate, state) if gate and state else None

    def rule(self, limit: str, revision: int) -> tuple[Limit, int] | None:
        """Return the rule that a user had set for a limit at a revision, and when it was set."""
        for name in (limit, limit.partition(".")[0] + ".*"):
            since, value = self.written(PLACES.rule(name), revision)
            if value is not None and (rule := decode_rule(value)):
                return rule, since
        return None

    def admitted(self, limit: str, revision: int) -> list[tuple[JobTrace, Stay]]:
        """Return the jobs that had a slot of a limit at a revision."""
        jobs = self.jobs(revision, State.READY, State.RUNNING)
        return [(trace, stay) for trace, stay in jobs if limit in stay.job.limits]


def _stay(
    trace: JobTrace, puts: dict[str, tuple[str, bytes]], revision: int, now_ms: float
) -> Stay:
    """Return a job's new stay. `puts` has the worker and value written to each of its places."""
    if "done" in puts:
        outcome = decode_outcome(puts["done"][1])
        assert outcome is not None, puts
        return Stay(revision, now_ms, outcome.state, trace.last.job, ending=outcome)
    if not puts:
        return Stay(revision, now_ms, None, trace.last.job)
    place = "held" if "held" in puts else next(iter(puts))  # it may have passed through another
    worker, value = puts[place]
    job = decode_job(value)
    assert job is not None, value
    was_claimed = False
    if trace.stays and (last := trace.last).is_open:
        # A debounced call that joins a job before its retry makes a new job of it.
        is_renewed = last.state is State.LATER and last.label != job.args["label"]
        was_claimed = (last.was_claimed or last.state is State.RUNNING) and not is_renewed
    since = trace.last.in_line_since if trace.stays and trace.last.state in IN_LINE else revision
    stay = Stay(revision, now_ms, State(place), job, worker, was_claimed=was_claimed)
    return stay if stay.state is State.LATER else evolve(stay, in_line_since=since)
