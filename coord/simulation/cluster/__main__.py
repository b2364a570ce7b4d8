"""The simulator's command: `python -m coord.simulation.cluster --seeds 1000 --jobs 4`.

`--seed N` repeats one run, and `--trace` prints its events. The exit code is 1 if there was a
violation, or if a required event never occurred.
"""

import sys
from functools import partial

import attrs
import click

from coord.simulation.cluster.campaign import draw_run, never_happened, run_campaign, run_seed
from coord.simulation.cluster.report import tell_campaign, tell_run


@click.command()
@click.option("--seed", type=int, help="Run this one seed.")
@click.option("--seeds", default=100, show_default=True, help="How many seeds to run.")
@click.option("--first", default=0, show_default=True, help="The first of them.")
@click.option("--jobs", default=4, show_default=True, help="How many at a time.")
@click.option("--trace", is_flag=True, help="With --seed: print every line of the trace.")
@click.option("--plan", is_flag=True, help="With --seed: print the fault plan first.")
@click.option("--sick", is_flag=True, help="Short runs with many sick disks and one-way links.")
def main(
    seed: int | None, seeds: int, first: int, jobs: int, trace: bool, plan: bool, sick: bool = False
) -> None:
    """Run whole clusters with seeded faults and check all their behaviour."""
    if seed is not None:
        sys.exit(_run_one(seed, trace, plan, sick))
    sys.exit(_run_many(range(first, first + seeds), jobs, sick))


def _run_one(seed: int, trace: bool, plan: bool, sick: bool) -> int:
    if plan:
        swarm, faults = draw_run(seed, sick=sick)
        click.echo(f"{attrs.evolve(swarm, packs=True)}")
        for fault in faults:
            click.echo(f"{fault.at_ms:10.1f} {fault.blow}")
    return tell_run(run_seed(seed, click.echo if trace else None, sick=sick))


def _run_many(seeds: range, jobs: int, sick: bool) -> int:
    replay = "python -m coord.simulation.cluster --seed {seed} --trace" + " --sick" * sick
    outcomes = run_campaign(seeds, jobs, sick=sick)
    return tell_campaign(outcomes, len(seeds), replay, partial(never_happened, sick=sick))


if __name__ == "__main__":
    main()
