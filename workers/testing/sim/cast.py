"""The possible parts of a run: the programs of each, and the function that checks it."""

from collections import Counter
from collections.abc import Callable

from coord.recipes.testing.actor import Program
from coord.recipes.testing.cast import Part
from coord.recipes.testing.hold_checks import Told
from coord.workers.testing.sim import flowing, gating, pipelining, scheduling, wishing
from coord.workers.testing.sim.enqueuing import enqueuing, meddling, waiting
from coord.workers.testing.sim.judging import check_jobs
from coord.workers.testing.sim.play import Play
from coord.workers.testing.sim.working import working


def _part(
    play: Play,
    *more: tuple[str, Program, int, int],
    check: Callable[[Told, Play], Counter[str]] = check_jobs,
) -> Part:
    def judge(told: Told) -> Counter[str]:
        return check(told, play)

    return Part(play.name, (("work", working(play), 1, 1), *more), judge)


def _around(play: Play, *, with_limits: bool = False) -> tuple[tuple[str, Program, int, int], ...]:
    return (
        ("enqueue", enqueuing(play), 0, 1),
        ("wait", waiting(play), 0, 1),
        ("meddle", meddling(play, with_limits=with_limits), 0, 1),
    )


_JOBS = Play("jobs", wishing.plain)
_UNIQUE = Play("unique jobs", wishing.unique)
_LIMITED = Play("limited jobs", wishing.limited)
_RELEASED = Play("releases", wishing.released, releases=True)
_GATED = Play("gated jobs", wishing.plain)
_PIPELINES = Play("pipelines", wishing.plain)

PARTS = (
    _part(_JOBS, *_around(_JOBS)),
    _part(_UNIQUE, *_around(_UNIQUE)),
    _part(_LIMITED, *_around(_LIMITED, with_limits=True)),
    _part(_RELEASED, *_around(_RELEASED)),
    _part(_GATED, *_around(_GATED), ("keep", gating.keeping(_GATED), 0, 1)),
    _part(
        _PIPELINES,
        ("start", pipelining.starting(_PIPELINES), 0, 1),
        ("meddle", pipelining.meddling(_PIPELINES), 0, 1),
        check=pipelining.check_pipelines,
    ),
    _part(
        scheduling.PLAY,
        ("edit", scheduling.editing(), 0, 1),
        check=scheduling.check_schedules,
    ),
    _part(
        flowing.PLAY,
        *_around(flowing.PLAY),
        ("signal", flowing.signalling(), 0, 1),
        check=flowing.check_flows,
    ),
)
