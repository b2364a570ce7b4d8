"""The command of a simulator whose runs have named parts."""

import sys
from collections.abc import Callable, Iterable, Sequence

import click

from simulation.cluster.campaign import Outcome
from simulation.cluster.report import print_campaign, print_run
from simulation.recipes.campaign import Run, never_happened
from simulation.recipes.workloads import Part
from simulation.seeds import SECONDS_HELP, seeds_for


def simulator(
    module: str,
    about: str,
    parts: Sequence[Part],
    draw: Callable[[int, tuple[str, ...]], Run],
    run_one: Callable[[int, tuple[str, ...], Callable[[str], None] | None], Outcome],
    run_many: Callable[[Iterable[int], int, tuple[str, ...]], Iterable[Outcome]],
) -> click.Command:
    """Return the command.

    Args:
        module: what `python -m` starts it with.
        about: its help.
        parts: what `--part` chooses from.
        draw: returns the run of a seed, with some of the parts of these names, or of all.
        run_one: runs a seed likewise, and prints its trace to a function.
        run_many: runs many seeds, so many at a time.
    """

    @click.command(help=about)
    @click.option("--seed", type=int, help="Run this one seed.")
    @click.option("--seeds", default=100, show_default=True, help="How many seeds to run.")
    @click.option("--seconds", default=0.0, help=SECONDS_HELP)
    @click.option("--first", "--start", default=0, show_default=True, help="The first seed.")
    @click.option("--jobs", default=2, show_default=True, help="Number of parallel processes.")
    @click.option(
        "--part",
        "names",
        multiple=True,
        type=click.Choice([part.name for part in parts]),
        help="Only runs about this; may be repeated.",
    )
    @click.option("--trace", is_flag=True, help="With --seed: print every line of the trace.")
    @click.option("--plan", is_flag=True, help="With --seed: first print the generated plan.")
    def main(
        seed: int | None,
        seeds: int,
        seconds: float,
        first: int,
        jobs: int,
        names: tuple[str, ...],
        trace: bool,
        plan: bool,
    ) -> None:
        if seed is not None:
            if plan:
                _print_plan(draw(seed, names))
            sys.exit(print_run(run_one(seed, names, click.echo if trace else None)))
        only = "".join(f' --part "{name}"' for name in names)
        replay = f"python -m {module} --seed {{seed}}{only} --trace"
        outcomes = run_many(seeds_for(first, seeds, seconds), jobs, names)
        sys.exit(print_campaign(outcomes, seeds, replay, never_happened))

    return main


def _print_plan(run: Run) -> None:
    click.echo(f"{run.swarm}\n{run.manners}\n{', '.join(part.name for part in run.parts)}")
    for fault in run.plan:
        click.echo(f"{fault.at_ms:10.1f} {fault.blow}")
