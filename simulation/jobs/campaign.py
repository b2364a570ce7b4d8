"""Runs many seeds of clusters with jobs, with the runs and outcomes of `coord.testing`."""

import asyncio
import functools
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from random import Random
from unittest import mock

import structlog

from coord.workers.worker.claiming import scheduled_retries
from simulation.cluster.campaign import Outcome, run_seeds
from simulation.jobs.workloads import PARTS
from simulation.recipes import campaign
from simulation.recipes.campaign import Run
from simulation.recipes.workloads import Part

PARTS_MAX = 2  # per run
_RECHECK_MS = 1_000  # of a retry that a pause holds, scaled to a run of ten seconds


def draw(seed: int, names: Sequence[str] = ()) -> Run:
    """Return the run of a seed, with some of the parts of these names; () for all parts."""
    return campaign.draw_run(seed, parts_of(seed, names))


def run_seed(
    seed: int, names: Sequence[str] = (), show: Callable[[str], None] | None = None
) -> Outcome:
    """Run one seed completely; see `simulation.cluster.campaign.run_seed`."""
    structlog.configure(logger_factory=structlog.ReturnLoggerFactory())
    try:
        with mock.patch.object(scheduled_retries, "RECHECK_MS", _RECHECK_MS):
            return campaign.run_seed(seed, parts_of(seed, names), show)
    except asyncio.CancelledError:  # raised by a program although nobody had cancelled it
        return Outcome(seed, traceback.format_exc(), {}, "", 0.0)
    finally:
        structlog.reset_defaults()


def run_campaign(seeds: Iterable[int], jobs: int, names: Sequence[str] = ()) -> Iterator[Outcome]:
    """Run many seeds, `jobs` at a time; yield the outcomes as they end."""
    run = functools.partial(run_seed, names=tuple(names))
    return run_seeds(run, seeds, jobs)


def parts_of(seed: int, names: Sequence[str] = ()) -> tuple[Part, ...]:
    """Return the parts in the run of a seed, chosen from those named; () for all parts."""
    rng = Random(f"{seed}/parts")
    among = [part for part in PARTS if not names or part.name in names]
    return tuple(rng.sample(among, min(len(among), rng.randint(1, PARTS_MAX))))
