"""The features that runs combine, and the pairs of them that a job cannot have."""

from collections.abc import Callable, Iterable, Iterator
from enum import StrEnum
from itertools import combinations

from coord.errors import Misuse
from coord.workers.app.app import App
from coord.workers.flows.async_flow import AsyncFlow
from coord.workers.jobs.calls.new_job import WhenTaken
from coord.workers.jobs.calls.options import Unique
from coord.workers.pipelines.building.stages import listed
from coord.workers.schedules.checks import check_schedule
from coord.workers.schedules.schedule import Every, schedule_for
from simulation.cluster.violation import Violation


class JobFeature(StrEnum):
    """A feature; `coverage` says when it counts as having acted on a job."""

    PRIORITY = "priority"
    DELAY = "delay"
    EXPIRY = "expiry"
    UNIQUE = "unique"
    DEBOUNCE = "debounce"
    LIMITS = "limits"
    RATES = "rates"
    ORDER = "order"
    BATCH = "batch calls"
    GATES = "gates"
    PAUSE = "pause"
    PREFETCH = "prefetch"
    PIPELINES = "pipelines"
    SCHEDULES = "schedules"
    DURABLE = "durable functions"
    CANCELS = "cancels"
    DEPLOYS = "deploys"
    SPAWN = "spawn"
    PATTERNS = "queue patterns"
    BACKFILLS = "backfills"
    DEADLINES = "deadlines"


Pair = tuple[JobFeature, JobFeature]


def pairs_of(features: Iterable[JobFeature]) -> Iterator[Pair]:
    """Yield all pairs of some features, in the order of their definition."""
    given = set(features)
    return combinations([feature for feature in JobFeature if feature in given], 2)


async def _plain(key: str) -> None:
    """Do nothing."""


def _delay_in_a_pipeline() -> None:
    listed(App().job(delay=0.001)(_plain).call("a"))


def _delay_in_a_schedule() -> None:
    call = App().job(delay=0.001)(_plain).call("a")
    check_schedule(schedule_for("s", Every(interval_ms=1_000), call.new_job(0)))


def _debounce_with_order() -> None:
    App().job(unique=Unique(policy=WhenTaken.DEBOUNCE), order="{key}")(_plain)


def _durable_batch() -> None:
    async def durable(flow: AsyncFlow, keys: list[str]) -> None:
        """Do nothing."""

    def item(key: str) -> str:
        return key

    declare: Callable[..., object] = App().batch(item, size=2, wait=0)
    declare(durable)


REFUSED: dict[Pair, Callable[[], None]] = {
    (JobFeature.DEBOUNCE, JobFeature.ORDER): _debounce_with_order,
    (JobFeature.BATCH, JobFeature.DURABLE): _durable_batch,
    (JobFeature.DELAY, JobFeature.PIPELINES): _delay_in_a_pipeline,
    (JobFeature.DELAY, JobFeature.SCHEDULES): _delay_in_a_schedule,
    (JobFeature.DELAY, JobFeature.BACKFILLS): _delay_in_a_schedule,
    (JobFeature.DELAY, JobFeature.DEADLINES): _delay_in_a_schedule,
}
"""The pairs that make no sense, each with a declaration of it."""


def check_refused(pair: Pair) -> None:
    """Declare a pair of `REFUSED`.

    Raises:
        Violation: that was not refused.
    """
    try:
        REFUSED[pair]()
    except Misuse:
        return
    raise Violation(f"{pair[0]} with {pair[1]} was not refused")
