"""What a seed draws before its run: features, functions, limits, gates, workers and faults.

There are few functions, queues and keys, so that the features meet on the same jobs.
"""

from collections.abc import Iterator
from enum import Enum
from random import Random
from typing import Literal

from attrs import frozen

from coord.workers.gates.conditions import (
    AllOf,
    AnyOf,
    Condition,
    Drained,
    PipelineDone,
    QueueSize,
    Signal,
    Time,
    Waited,
)
from coord.workers.gates.gate import Gate
from coord.workers.jobs.calls.new_job import WhenTaken
from coord.workers.jobs.calls.options import Unique
from coord.workers.jobs.lifecycle.transitions import queue_limit
from coord.workers.limits.rule import Limit
from coord.workers.schedules.schedule import Overlap
from simulation.jobs.combinations.features import JobFeature
from simulation.jobs.schedule_programs import START_UNIX_MS

FAULTS_END_MS = 3_000
"""Until then, programs enqueue and meddle, and faults strike."""
FAULT_MS_MAX = 1_600
PIPELINE_NAMES = ("early", "late")  # conditions wait for the first
QUEUES = ("mail.a", "mail.b")
LATE_QUEUE = "mail.late"  # gets its first job in the second half
PATTERN = "mail.*"
SIGNAL = "go"
TENANT = "tenant.{account}"
_FUNCTIONS = 3
_FAULTS_MS = (30, 300, 900, FAULT_MS_MAX)
_TAKES = 0.55  # how likely a function is to take a feature of its run


@frozen
class Function:
    """A job function as it is declared.

    Attributes:
        on_dead: the `on_dead` policy of its order key; "" if it has no order key.
        batch: the most jobs in one call; 0 if it takes them one by one.
        wait_ms: how long a job waits for others to share its call.
        is_new: whether only the new release has it.
    """

    name: str
    queue: str
    attempts_max: int
    limits: tuple[str, ...]
    unique: Unique | None
    on_dead: Literal["", "block", "skip"]
    batch: int
    wait_ms: int
    is_durable: bool
    is_new: bool

    @property
    def is_debounced(self) -> bool:
        """Whether its calls join each other."""
        return self.unique is not None and self.unique.policy is WhenTaken.DEBOUNCE


@frozen
class Seat:
    """The settings of a worker and its successors; `ahead` is how many jobs it prefetches."""

    queues: tuple[str, ...]
    slots: int
    ahead: int
    fair: bool
    ttl_ms: int
    is_old: bool


class FaultAction(Enum):
    """What a fault does to a worker."""

    KILL = "killed"
    STOP = "stopped"
    DEPLOY = "replaced by the new release"
    SUSPEND = "suspended"
    STALL = "with delayed messages"
    LOSE = "with lost messages"
    BUSY = "busy"


@frozen
class Fault:
    """An action that lasts for a while; without a `seat`, it strikes the steward."""

    at_ms: int
    action: FaultAction
    seat: int | None
    lasts_ms: int


@frozen
class Plan:
    """All that is drawn before a run.

    Attributes:
        queues: the queues that have jobs from the start.
        job_ms: the mean duration of a job.
        is_steady: whether limits stay as they are.
        overlap: the overlap policy of the schedule, if there is one.
    """

    seed: int
    features: tuple[JobFeature, ...]
    queues: tuple[str, ...]
    functions: dict[str, Function]
    limits: dict[str, Limit]
    gates: tuple[Gate, ...]
    seats: tuple[Seat, ...]
    faults: tuple[Fault, ...]
    job_ms: int
    is_steady: bool
    overlap: Overlap

    @property
    def has_retry_for(self) -> bool:
        """Whether some calls have a `retry_for`.

        Only a fifth of the seeds do, because most attempts of such calls fail.
        """
        return self.seed % 10 in (3, 7)

    def lines(self) -> Iterator[str]:
        """Yield it as text."""
        yield f"features: {', '.join(self.features)}" + ", retry_for" * self.has_retry_for
        yield f"jobs take {self.job_ms} ms; limits {'stay' if self.is_steady else 'change'}"
        yield f"overlap of schedules: {self.overlap.value}"
        yield from (f"limit {name}: {rule!r}" for name, rule in self.limits.items())
        yield from map(repr, (*self.functions.values(), *self.gates, *self.seats, *self.faults))


def draw_plan(seed: int) -> Plan:
    """Return the plan of a seed."""
    rng = Random(f"{seed}/plan")
    share = rng.choice((0.25, 0.5, 0.75))
    features = tuple(feature for feature in JobFeature if rng.random() < share)
    queues = QUEUES[: rng.choice((1, 2, 2))]
    limits = _limits(rng, features, queues)
    own = [TENANT if "*" in name else name for name in limits if not name.startswith("queue.")]
    functions = [_function(rng, f"f{n}", features, queues, own) for n in range(_FUNCTIONS)]
    gates = range(rng.choice((1, 1, 2)) if JobFeature.GATES in features else 0)
    seats = tuple(_seat(rng, features, queues) for _ in range(rng.choice((1, 2, 2, 3))))
    return Plan(
        seed,
        features,
        queues,
        {function.name: function for function in functions},
        limits,
        tuple(draw_gate(rng, f"g{n}", queues) for n in gates),
        seats,
        _faults(rng, seats),
        job_ms=rng.choice((5, 40, 150)),
        is_steady=rng.random() < 0.7,
        overlap=rng.choice(list(Overlap)),
    )


def _limits(
    rng: Random, features: tuple[JobFeature, ...], queues: tuple[str, ...]
) -> dict[str, Limit]:
    if JobFeature.LIMITS not in features and JobFeature.RATES not in features:
        return {}
    names = rng.sample(("provider", "tenant.*", *map(queue_limit, queues)), rng.randint(1, 2))
    return {name: draw_limit(rng, features) for name in names}


def draw_limit(rng: Random, features: tuple[JobFeature, ...]) -> Limit:
    """Return a rule with a concurrency, a rate or both, as far as the features have them."""
    kinds = [feature for feature in (JobFeature.LIMITS, JobFeature.RATES) if feature in features]
    kinds = rng.sample(kinds, rng.randint(1, len(kinds)))
    concurrency = rng.randint(1, 3) if JobFeature.LIMITS in kinds else 0
    if JobFeature.RATES not in kinds:
        return Limit(concurrency)
    return Limit(concurrency, rate=rng.choice((4, 8, 15)), burst=rng.choice((0, 0, 3)))


def _function(
    rng: Random,
    name: str,
    features: tuple[JobFeature, ...],
    queues: tuple[str, ...],
    limits: list[str],
) -> Function:
    taken = [feature for feature in features if rng.random() < _TAKES]
    for rivals in (
        (JobFeature.UNIQUE, JobFeature.DEBOUNCE),  # two policies of one option
        (JobFeature.ORDER, JobFeature.DEBOUNCE),
        (JobFeature.BATCH, JobFeature.DURABLE),
    ):
        if set(rivals) <= set(taken):
            taken.remove(rng.choice(rivals))
    return Function(
        name,
        rng.choice(queues),
        attempts_max=rng.choice((1, 3, 5)),
        limits=tuple(limit for limit in limits if rng.random() < 0.7),
        unique=_unique(rng, taken),
        on_dead=rng.choice(("block", "skip")) if JobFeature.ORDER in taken else "",
        batch=rng.choice((2, 4)) if JobFeature.BATCH in taken else 0,
        wait_ms=rng.choice((0, 60, 400)),
        is_durable=JobFeature.DURABLE in taken,
        is_new=JobFeature.DEPLOYS in taken,
    )


def _unique(rng: Random, taken: list[JobFeature]) -> Unique | None:
    scope: Literal["job", "space"] = rng.choice(("job", "space"))
    if JobFeature.DEBOUNCE in taken:
        wait_max_ms = rng.choice((0, 300))
        return Unique(key="{key}", policy=WhenTaken.DEBOUNCE, scope=scope, wait_max_ms=wait_max_ms)
    if JobFeature.UNIQUE in taken:
        policy = rng.choice((WhenTaken.REJECT, WhenTaken.KEEP, WhenTaken.REPLACE))
        return Unique(key="{key}", policy=policy, scope=scope, window_ms=rng.choice((0, 0, 400)))
    return None


def draw_gate(rng: Random, name: str, queues: tuple[str, ...]) -> Gate:
    """Return a gate of one of the queues."""
    queue = rng.choice(queues)
    rearm: Literal["never", "empty", "unmet"] = rng.choice(("never", "empty", "empty", "unmet"))
    condition = draw_condition(rng, (queue, queue, *queues), closes=queue)
    holds_returned = rearm == "empty" and rng.random() < 0.15
    admits_late = rearm == "empty" and rng.random() < 0.25
    return Gate(name, condition, queue, rearm, hold_returned=holds_returned, admit_late=admits_late)


def draw_condition(
    rng: Random, queues: tuple[str, ...], *, closes: str = "", other: bool = True
) -> Condition:
    """Return a condition of a stage, or of a gate that `closes` a queue.

    With `other`, it may wait for the first of `PIPELINE_NAMES`.
    """

    def leaf(*, may_drain: bool = True) -> Condition:
        queue = rng.choice(queues)
        leaves: list[Condition] = [
            QueueSize(queue, rng.randint(1, 4)),
            QueueSize(queue, rng.randint(3, 8)),
            QueueSize(queue, rng.randint(3, 8)),
            QueueSize(queue, 1, rng.choice(("later", "dead", "parked", "held", "claimable"))),
            Waited(queue, for_ms=rng.choice((100, 700))),
            Signal(SIGNAL),
            Time(START_UNIX_MS + rng.randrange(1, FAULTS_END_MS + 1_000)),
        ]
        leaves += [Drained(queue)] * 2 if may_drain and queue != closes else []
        leaves += [PipelineDone(PIPELINE_NAMES[0], well=rng.random() < 0.5)] if other else []
        return rng.choice(leaves)

    way = rng.random()
    if way < 0.6:
        return leaf()
    if way < 0.9:
        return AnyOf((leaf(), leaf()))
    return AllOf((leaf(may_drain=False), leaf(may_drain=False)))  # drained with jobs is refused


def _seat(rng: Random, features: tuple[JobFeature, ...], queues: tuple[str, ...]) -> Seat:
    own = tuple(rng.sample(queues, len(queues) if rng.random() < 0.85 else 1))
    if JobFeature.PATTERNS in features and rng.random() < 0.7:
        own = rng.choice(((PATTERN,), (own[0], PATTERN)))
    return Seat(
        own,
        slots=rng.choice((1, 2, 4)),
        ahead=rng.choice((2, 10)) if JobFeature.PREFETCH in features else 0,
        fair=rng.random() < 0.5,
        ttl_ms=rng.choice((600, 1_200)),
        is_old=JobFeature.DEPLOYS in features and rng.random() < 0.7,
    )


def _faults(rng: Random, seats: tuple[Seat, ...]) -> tuple[Fault, ...]:
    actions: list[FaultAction] = [
        action for action in FaultAction if action is not FaultAction.DEPLOY
    ]
    targets = [None, *range(len(seats))]
    struck = [(rng.choice(actions), rng.choice(targets)) for _ in range(rng.choice((0, 2, 4, 6)))]
    struck += [
        (FaultAction.DEPLOY, n)
        for n, seat in enumerate(seats)
        if seat.is_old and rng.random() < 0.9
    ]
    faults = [
        Fault(rng.randrange(100, FAULTS_END_MS), action, seat, rng.choice(_FAULTS_MS))
        for action, seat in struck
    ]
    if rng.random() < 0.4:  # all at once, and so late that no new job hides what is left behind
        at_ms = rng.randrange(FAULTS_END_MS * 2 // 3, FAULTS_END_MS)
        faults += [Fault(at_ms, FaultAction.BUSY, seat, FAULT_MS_MAX) for seat in range(len(seats))]
    return tuple(sorted(faults, key=lambda fault: fault.at_ms))
