"""What programs and job functions note during a run, for the checks to compare with the log."""

from collections import Counter, defaultdict
from enum import Enum

from attrs import Factory, define, frozen

from coord.workers.jobs.job import JobId
from coord.workers.jobs.states import State
from simulation.cluster.schedule import Schedule
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.history import History, Stay
from simulation.jobs.combinations.links import TimedCluster
from simulation.jobs.combinations.plan import Function, Plan
from simulation.jobs.doctor_rules import Expectation
from simulation.recipes.journal import Journal


class EnqueueMethod(Enum):
    """How a call becomes a job."""

    ENQUEUE = "enqueue"
    SPAWN = "spawn"
    CHILD = "child of a durable function"
    STAGE = "stage"
    SCHEDULE = "schedule"


@define
class Request:
    """A call of a job function, with the options it was given.

    Attributes:
        label: an argument that only this call has.
        key: the argument for its unique key.
        account: the argument for its order key and its tenant.
        at_ms, revision: when it was made.
        answer: the job that the caller was told of, also by DuplicateJob.
        answered_revision: the newest revision at that moment.
        is_rejected: whether that was by DuplicateJob.
        retry_for_ms: the time that replaces the attempts of its function; 0 for none.
    """

    label: str
    way: EnqueueMethod
    function: Function
    key: str
    account: str
    queue: str
    priority: int
    delay_ms: int
    expires_after_ms: int
    at_ms: float
    revision: int
    answer: JobId | None = None
    answered_revision: int = 0
    is_rejected: bool = False
    retry_for_ms: int = 0

    @property
    def declared_key(self) -> str:
        """The unique key that its function declares for it, with the scope; "" for none."""
        unique = self.function.unique
        if unique is None:
            return ""
        return f"{self.function.name if unique.scope == 'job' else ''}/{self.key}"

    @property
    def unique_key(self) -> str:
        """The key that its jobs take when enqueued; those of schedules and stages take it later."""
        return (
            "" if self.way in (EnqueueMethod.STAGE, EnqueueMethod.SCHEDULE) else self.declared_key
        )

    @property
    def order_key(self) -> str:
        """Its order key; "" for none."""
        return self.account if self.function.on_dead else ""


class StartOutcome(Enum):
    """How a start of a function has ended."""

    UNKNOWN = "was interrupted, or waits"
    RETURNED = "returned"
    FAILED = "failed"
    HOPELESS = "failed for good"
    SNOOZED = "snoozed"


@define
class Start:
    """One start of the function of a job.

    Attributes:
        number: counts the starts of the run; the function returns it.
        call: the number of the first start in the same call of the function.
        revision: the newest revision at that moment.
        began_ms, began_revision: when its attempt began. A durable function starts later than that
            if its journal or the format level is read first.
        spawned: the label of the job it has spawned; "" for none.
        awaits: the jobs that a durable function waits for; () for a signal, None for neither.
        step_attempts: how often the step of a durable function has begun during this start.
    """

    number: int
    call: int
    job: JobId
    label: str
    worker: str
    attempt: int
    at_ms: float
    revision: int
    began_ms: float
    began_revision: int
    fate: StartOutcome = StartOutcome.UNKNOWN
    spawned: str = ""
    awaits: tuple[JobId, ...] | None = None
    step_attempts: int = 0


@define
class Cancel:
    """A request to cancel a job, its answer if one came, and the newest revision at both times."""

    job: JobId
    asked_revision: int
    answer: State | None = None
    revision: int = 0


@frozen
class Life:
    """What one worker is able to do."""

    seat: int
    functions: frozenset[str]
    is_old: bool


@define
class Record:
    """The notes of one run.

    Attributes:
        requests: the calls by their labels.
        hard_cancels: the pipelines whose clean-up was to be cancelled, too.
        lives: the workers by their names.
        suspensions: for each worker, from when to when it was suspended.
        journal: the endings that programs were told.
        waiting: the jobs whose endings a program still waits for.
        expectations: what the doctor is to say, before anything else happens.
    """

    plan: Plan
    schedule: Schedule
    cluster: TimedCluster
    history: History
    requests: dict[str, Request] = Factory(dict)
    starts: list[Start] = Factory(list)
    cancels: list[Cancel] = Factory(list)
    hard_cancels: list[str] = Factory(list)
    lives: dict[str, Life] = Factory(dict)
    suspensions: dict[str, list[tuple[float, float]]] = Factory(lambda: defaultdict(list))
    journal: Journal = Factory(Journal)
    waiting: list[JobId] = Factory(list)
    expectations: list[Expectation] = Factory(list)

    @property
    def revision(self) -> int:
        """The newest revision."""
        return self.cluster.store.revision

    @property
    def counts(self) -> Counter[str]:
        """What has happened, by name."""
        return self.journal.counts

    def claim_of(self, start: Start) -> Stay:
        """Return the last claim of a job by the worker that has started it.

        Raises:
            Violation: there is none.
        """
        claims = self.history.traces[start.job].entries(State.RUNNING)
        own = [c for c in claims if c.worker == start.worker and c.revision <= start.revision]
        if not own:
            raise Violation(f"{start} without a claim")
        return own[-1]

    def is_valid(self, start: Start) -> bool:
        """Tell whether the worker still had its claim at a start; it cannot always know."""
        stay = self.history.traces[start.job].at(start.revision)
        return stay is not None and stay.worker == start.worker

    def suspended_ms(self, worker: str, from_ms: float, to_ms: float) -> float:
        """Return for how long a worker was suspended between two times."""
        spans = self.suspensions[worker]
        return sum(max(0.0, min(to_ms, end) - max(from_ms, begin)) for begin, end in spans)
