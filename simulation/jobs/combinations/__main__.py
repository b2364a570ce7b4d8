"""The command: `python -m simulation.jobs.combinations --seeds 3000`.

`--seed N` repeats one run, with `--trace` line by line. The exit code is 1 if a promise was broken,
or if a pair of features has neither met nor is refused.

With `--repairs`, `--gated` and `--operated`, `coord doctor` must also report whatever is stuck, and
nothing after the repair.
"""

import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

import attrs
import click

from simulation.cluster.campaign import Outcome, run_seeds
from simulation.cluster.report import print_campaign, print_run
from simulation.jobs.combinations.coverage import PAIR, pair_name, table, uncovered
from simulation.jobs.combinations.features import REFUSED, check_refused
from simulation.jobs.combinations.job_trees import run_trees
from simulation.jobs.combinations.operated_nights import run_operated
from simulation.jobs.combinations.partitioned_nights import run_partitioned
from simulation.jobs.combinations.payout_nights import run_payouts
from simulation.jobs.combinations.plan import draw_plan
from simulation.jobs.combinations.repairs import run_gated, run_repairs
from simulation.jobs.combinations.reviewed_nights import run_reviewed
from simulation.jobs.combinations.run import run_seed
from simulation.jobs.combinations.unattended_nights import run_unattended
from simulation.jobs.combinations.versioned_nights import run_versioned
from simulation.seeds import SECONDS_HELP, seeds_for

_REPLAY = "python -m simulation.jobs.combinations --seed {seed} --plan --trace"
_SEEDS_FOR_ALL_PAIRS = 1_000  # with fewer, rare pairs may not meet
_STORIES = {
    "repairs": run_repairs,
    "gated": run_gated,
    "operated": run_operated,
    "partitioned": run_partitioned,
    "unattended": run_unattended,
    "reviewed": run_reviewed,
    "payouts": run_payouts,
    "trees": run_trees,
}


@click.command()
@click.option("--seed", type=int, help="Run this one seed.")
@click.option("--seeds", default=100, show_default=True, help="How many seeds to run.")
@click.option("--seconds", default=0.0, help=SECONDS_HELP)
@click.option("--first", default=0, show_default=True, help="The first seed.")
@click.option("--jobs", default=2, show_default=True, help="Number of parallel processes.")
@click.option("--trace", is_flag=True, help="With --seed: print every line of the trace.")
@click.option("--plan", is_flag=True, help="With --seed: first print the generated plan.")
@click.option("--repairs", is_flag=True, help="Repair failed nights and schedules instead.")
@click.option("--gated", is_flag=True, help="Run gated schedules over several nights instead.")
@click.option("--operated", is_flag=True, help="Repair nights across releases and pauses instead.")
@click.option("--partitioned", is_flag=True, help="Run nights with irregular partitions instead.")
@click.option("--unattended", is_flag=True, help="Run nights that recompute themselves instead.")
@click.option("--reviewed", is_flag=True, help="Approve, reject and repair nights instead.")
@click.option("--payouts", is_flag=True, help="Pay and correct payouts through a bank instead.")
@click.option("--trees", is_flag=True, help="Stop and continue trees of jobs instead.")
@click.option("--versioned", is_flag=True, help="Run a night with data versions instead.")
@click.option(
    "--previous",
    type=click.Path(exists=True, path_type=Path),
    help="With --versioned: a checkout of the previous release, to run some of the workers.",
)
def main(
    seed: int | None,
    seeds: int,
    seconds: float,
    first: int,
    jobs: int,
    trace: bool,
    plan: bool,
    previous: Path | None,
    **stories: bool,
) -> None:
    """Run jobs with a combination of features and faults chosen by a seed, and check them."""
    all_stories = _STORIES | {"versioned": partial(run_versioned, previous=previous)}
    chosen = seeds_for(first, seeds, seconds)
    for name, story in all_stories.items():
        if stories[name] and seed is not None:
            sys.exit(print_run(story(seed, click.echo if trace else None)))
        if stories[name]:
            story_outcomes = run_seeds(story, chosen, jobs)
            replay = f"--{name} --previous {previous}" if previous else f"--{name}"
            sys.exit(
                print_campaign(
                    story_outcomes, seeds, _REPLAY.replace("--plan", replay), lambda _: []
                )
            )
    if seed is not None:
        if plan:
            click.echo("\n".join(draw_plan(seed).lines()))
        sys.exit(print_run(run_seed(seed, click.echo if trace else None)))
    for pair in REFUSED:
        check_refused(pair)
    pairs: Counter[str] = Counter()

    def missing(_: Counter[str]) -> list[str]:
        return list(map(pair_name, uncovered(pairs))) if seeds >= _SEEDS_FOR_ALL_PAIRS else []

    outcomes = _without_pairs(run_seeds(run_seed, chosen, jobs), pairs)
    code = print_campaign(outcomes, seeds, _REPLAY, missing)
    click.echo("\n".join(table(pairs)))
    sys.exit(code)


def _without_pairs(outcomes: Iterable[Outcome], pairs: Counter[str]) -> Iterator[Outcome]:
    """Move the counters of pairs out of the outcomes, because they get a table."""
    for outcome in outcomes:
        pairs.update({name: n for name, n in outcome.counts.items() if name.startswith(PAIR)})
        others = {name: n for name, n in outcome.counts.items() if name not in pairs}
        yield attrs.evolve(outcome, counts=others)


if __name__ == "__main__":
    main()
