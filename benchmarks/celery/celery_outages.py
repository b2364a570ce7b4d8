"""Celery's canvases while the store is away for 30 s, at a random moment of each round.

    python -m benchmarks.celery.celery_outages [--rounds 8] [--seed N]

The rounds take turns with pools, early and late acknowledgements, and a killed or frozen member.
The exit status is 1 if a result differs from that of an undisturbed run, or a task runs twice.
"""

import itertools
import random
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import click

from benchmarks.support.coord_cluster import pause
from coord.testing.local_cluster import wait_for
from tests.celery.canvases import ALL_TASKS, UNDISTURBED, Site, send_all

COPIES = 3
TASK_S = 0.05
SETUPS = list(itertools.product(("prefork", "threads"), ("", "late"), ("killed", "frozen")))


def run(setup: tuple[str, str, str], away_s: float, chance: random.Random) -> bool:
    """Do one round, and return whether all results are right."""
    pool, late, how = setup
    with ExitStack() as stack:
        site = Site(stack, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        copies = [send_all(site.app) for _ in range(COPIES)]
        site.start_worker("-P", pool, "-c", "4", ACKS_LATE=late, TASK_S=str(TASK_S))
        begun = chance.randrange(1, COPIES * ALL_TASKS - 10)
        wait_for(lambda: site.runs().total() >= begun, 120, site.log)
        pause(chance.uniform(0, TASK_S))
        if away_s:
            with site.store_away(is_frozen=how == "frozen"):
                begun = site.runs().total()
                pause(away_s)
        try:
            found = [site.outcomes(each) for each in copies]
        except Exception:
            click.echo(site.log())
            raise
        wrong = [pair for each in found for pair in each.items() if pair not in UNDISTURBED.items()]
        runs = site.runs()
    what = f"{how} after {begun} runs" if away_s else "undisturbed"
    counts = f"{len(runs)} runs, {runs.total() - len(runs)} repeated"
    click.echo(f"{pool}, {late or 'early'} acks, {what}: {counts}; wrong results: {wrong or 0}")
    return not wrong and runs.total() == len(runs)


@click.command(help=__doc__)
@click.option("--rounds", type=int, default=len(SETUPS))
@click.option("--seconds", type=float, default=30.0, help="The length of each outage.")
@click.option("--seed", type=int, default=lambda: random.randrange(10**6))
def main(rounds: int, seconds: float, seed: int) -> None:
    """Do an undisturbed round, and then the others."""
    click.echo(f"seed {seed}; {COPIES * len(UNDISTURBED)} canvases in each round")
    chance = random.Random(seed)
    is_well = run(SETUPS[0], 0, chance)
    for setup in itertools.islice(itertools.cycle(SETUPS), rounds):
        is_well &= run(setup, seconds, chance)
    sys.exit(0 if is_well else 1)


if __name__ == "__main__":
    main()
