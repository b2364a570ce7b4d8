"""The faults whose cost is measured, each with the most that it may cost."""

from collections.abc import Callable, Sequence
from enum import Enum

import click
from attrs import frozen

from simulation.jobs.costs.meter import Cost

SLOTS = 4
TTL_S = 5.0
CUT_S = TTL_S + 2
POISON_S = 1.0
LATE_S = 5.0
BUSY_S = 60.0
SICK = "w1"  # workers are numbered from 1, and each successor has the next number


class FaultAction(Enum):
    """What happens to the oldest worker."""

    KILL = "kill"  #: it dies, and another one starts
    CUT = "cut"  #: for CUT_S, it exchanges no message with the cluster
    DEPLOY = "deploy"  #: it is told to stop, and another one starts


@frozen
class Scenario:
    """A workload with faults, and the most that they may cost; see `Cost`.

    Attributes:
        workers, jobs, job_s: the number of workers and jobs, and the seconds that each job runs.
        faults: each with its time in seconds, from the start of the first job.
        idle_s_max: the limit for idle seconds, including the usual round trips.
        discarded_s_max: the limit for discarded seconds; a kill or a stop discards running jobs.
        has_sick_worker: whether every job fails immediately on the worker SICK.
        has_poison: whether a job comes first that kills its worker after POISON_S. It has the
            default number of attempts, and another worker starts after each kill.
        retry_after_s: the retry delay that a failing function chooses; 0 for the normal backoff.
        failing_jobs: the number of extra jobs that come first and fail on every worker, while
            another function keeps the oldest worker busy. The normal jobs come after LATE_S.
        failure_rate: the share of the attempts that fail on any worker.
        dead_max: the limit for dead jobs, including the poison job.
    """

    name: str
    workers: int
    jobs: int
    job_s: float
    faults: tuple[tuple[float, FaultAction], ...]
    idle_s_max: float
    discarded_s_max: float
    attempts_max: int = 5
    has_sick_worker: bool = False
    has_poison: bool = False
    dead_max: int = 0
    retry_after_s: float = 0.0
    failing_jobs: int = 0
    failure_rate: float = 0.0

    @property
    def can_be_drilled(self) -> bool:
        """Whether it can also run with real processes, and then has repeatable costs."""
        return not (self.has_poison or self.retry_after_s or self.failing_jobs or self.failure_rate)

    def breaches(self, cost: Cost, slack_s: float) -> list[str]:
        """Return a message for each exceeded limit; `slack_s` allows for a slow machine."""
        checks = {
            f"{cost.idle_s:.1f} idle seconds": cost.idle_s > self.idle_s_max + slack_s,
            f"{cost.discarded_s:.1f} discarded seconds": (
                cost.discarded_s > self.discarded_s_max + slack_s
            ),
            f"{cost.dead} dead jobs": cost.dead > self.dead_max,
        }
        return [
            f"{self.name}: {description}"
            for description, is_breached in checks.items()
            if is_breached
        ]


SCENARIOS = (
    Scenario("kill", 2, 8, 30, ((3, FaultAction.KILL),), 2, 13),
    Scenario("kill, two attempts", 2, 8, 30, ((3, FaultAction.KILL),), 2, 13, attempts_max=2),
    Scenario("two kills", 1, 4, 30, ((3, FaultAction.KILL), (15, FaultAction.KILL)), 2, 42),
    Scenario("cut off", 2, 8, 30, ((15, FaultAction.CUT),), 2, 0),
    Scenario("cut off at the end", 1, 4, 20, ((17, FaultAction.CUT),), 2, 0, attempts_max=1),
    Scenario("sick worker", 3, 120, 2, (), 8, 0, has_sick_worker=True),
    Scenario("sick, own waits", 3, 120, 2, (), 8, 0, has_sick_worker=True, retry_after_s=3),
    Scenario("sick, one attempt", 3, 120, 2, (), 8, 0, 1, has_sick_worker=True, dead_max=12),
    Scenario("failing customer", 2, 20, 1, (), 2, 0, failing_jobs=12, dead_max=12),
    # With one attempt, failing jobs look like a sick worker, so workers pause needlessly.
    # That costs 35.4 s. If a tick of the circuit breaker comes just before its probe is due, the
    # probe waits for the next tick, which adds a second for each slot.
    Scenario("failing, one attempt", 2, 20, 1, (), 41, 0, 1, failing_jobs=12, dead_max=12),
    Scenario("half fail", 3, 120, 1, (), 3, 0, attempts_max=20, failure_rate=0.5),
    Scenario("deployment", 2, 16, 12, ((3, FaultAction.DEPLOY), (13, FaultAction.DEPLOY)), 4, 58),
    # Depending on the seed, this costs either 11.8 or 16.6 idle seconds.
    Scenario("poison", 2, 120, 2, (), 17, 9, attempts_max=1, has_poison=True, dead_max=7),
)


def report(names: Sequence[str], play: Callable[[Scenario], Cost], slack_s: float = 0.0) -> None:
    """Print the costs of the named scenarios, or of all.

    Raises:
        ClickException: one has cost too much.
    """
    breaches = []
    click.echo(f"{'scenario':21}{'idle s':>8}{'worst wait s':>14}{'discarded s':>13}{'dead':>6}")
    for scenario in (scenario for scenario in SCENARIOS if not names or scenario.name in names):
        cost = play(scenario)
        figures = f"{cost.idle_s:8.1f}{cost.worst_wait_s:14.1f}{cost.discarded_s:13.1f}"
        click.echo(f"{scenario.name:21}{figures}{cost.dead:6}")
        breaches += scenario.breaches(cost, slack_s)
    if breaches:
        raise click.ClickException("; ".join(breaches))


NAMES = click.argument(
    "names", nargs=-1, type=click.Choice([scenario.name for scenario in SCENARIOS])
)
