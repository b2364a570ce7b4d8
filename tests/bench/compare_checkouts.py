"""coord's side of `compare_jobs` for several checkouts, in turns; each needs its own .venv.

    python -m tests.bench.compare_checkouts ../last-release .

It adds the processor time of each part, which other load on the machine changes little.
"""

import json
import statistics
import subprocess
from pathlib import Path

import click

from tests.bench.compare_jobs import HEAD, Run, medians, told

# Runs in each checkout, with the code of that checkout.
ONE_RUN = """
import attrs, json, os, pathlib, sys, tempfile
from tests.bench.compare_jobs import SYSTEMS, Sizes, run
from tests.bench.cpu_time import cpu_seconds

class Timed(SYSTEMS[sys.argv[1]]):
    def stop(self):
        try:
            worker, *children = self.pids().workers
            self.used_s = list(map(cpu_seconds, ([os.getpid()], [worker], children, self.nodes())))
        finally:
            super().stop()

system = Timed()
with tempfile.TemporaryDirectory() as folder:
    found = run(system, Sizes(2_000, 20_000, 300), pathlib.Path(folder, "run"))
print(json.dumps([attrs.astuple(found), system.used_s]))
"""
PARTS = ("program", "worker", "children", "nodes")


@click.command()
@click.argument(
    "checkouts", nargs=-1, required=True, type=click.Path(resolve_path=True, path_type=Path)
)
@click.option("--rounds", type=click.IntRange(1), default=5, help="Runs of each checkout.")
@click.option("--system", type=click.Choice(["coord", "embedded"]), default="coord")
def main(checkouts: tuple[Path, ...], rounds: int, system: str) -> None:
    """Print the medians of each checkout."""
    runs: dict[Path, list[Run]] = {checkout: [] for checkout in checkouts}
    used_s: dict[Path, list[list[float]]] = {checkout: [] for checkout in checkouts}
    for checkout in checkouts * rounds:
        command = [str(checkout / ".venv/bin/python"), "-c", ONE_RUN, system]
        figures, parts = json.loads(subprocess.check_output(command, cwd=checkout).splitlines()[-1])
        runs[checkout].append(Run(*figures))
        used_s[checkout].append(parts)
    click.echo(HEAD + "".join(f"{part:>10}" for part in PARTS))
    for checkout in checkouts:
        times_s = map(statistics.median, zip(*used_s[checkout], strict=True))
        line = told(checkout.name[:9], medians(runs[checkout]))
        click.echo(line + "".join(f"{each:>8.2f} s" for each in times_s))


if __name__ == "__main__":
    main()
