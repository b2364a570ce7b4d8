"""`python -m simulation.jobs.costs`: what faults cost, in virtual time."""

from collections.abc import Sequence

import click

from simulation.jobs.costs.run import simulate
from simulation.jobs.costs.scenarios import NAMES, report


@click.command()
@NAMES
def main(names: Sequence[str]) -> None:
    """Simulate the named scenarios, or all. The exit code is 1 if one costs too much."""
    report(names, simulate)


if __name__ == "__main__":
    main()
