"""The possible parts of a run: the programs of each, and the function that checks it."""

from collections import Counter
from collections.abc import Callable

from simulation.jobs import flows, gates, pipelines, random_jobs, schedules
from simulation.jobs.checks import check_jobs
from simulation.jobs.play import Play
from simulation.jobs.producers import enqueuing, meddling, waiting
from simulation.jobs.workers import working
from simulation.recipes.actor import Program
from simulation.recipes.hold_checks import Observations
from simulation.recipes.workloads import Part


def _part(
    play: Play,
    *more: tuple[str, Program, int, int],
    check: Callable[[Observations, Play], Counter[str]] = check_jobs,
) -> Part:
    def verify(observations: Observations) -> Counter[str]:
        return check(observations, play)

    return Part(play.name, (("work", working(play), 1, 1), *more), verify)


def _around(play: Play, *, with_limits: bool = False) -> tuple[tuple[str, Program, int, int], ...]:
    return (
        ("enqueue", enqueuing(play), 0, 1),
        ("wait", waiting(play), 0, 1),
        ("meddle", meddling(play, with_limits=with_limits), 0, 1),
    )


_JOBS = Play("jobs", random_jobs.plain)
_UNIQUE = Play("unique jobs", random_jobs.unique)
_LIMITED = Play("limited jobs", random_jobs.limited)
_RELEASED = Play("releases", random_jobs.released, releases=True)
_GATED = Play("gated jobs", random_jobs.plain)
_PIPELINES = Play("pipelines", random_jobs.plain)

PARTS = (
    _part(_JOBS, *_around(_JOBS)),
    _part(_UNIQUE, *_around(_UNIQUE)),
    _part(_LIMITED, *_around(_LIMITED, with_limits=True)),
    _part(_RELEASED, *_around(_RELEASED)),
    _part(_GATED, *_around(_GATED), ("keep", gates.keeping(_GATED), 0, 1)),
    _part(
        _PIPELINES,
        ("start", pipelines.starting(_PIPELINES), 0, 1),
        ("meddle", pipelines.meddling(_PIPELINES), 0, 1),
        check=pipelines.check_pipelines,
    ),
    _part(
        schedules.PLAY,
        ("edit", schedules.editing(), 0, 1),
        check=schedules.check_schedules,
    ),
    _part(
        flows.PLAY,
        *_around(flows.PLAY),
        ("signal", flows.signal_sender(), 0, 1),
        check=flows.check_flows,
    ),
)
