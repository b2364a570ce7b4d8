"""The member's CPU time for an empty job, from the first burst into a long run (Linux).

    python -m benchmarks.jobs.long_run [--jobs 400000]

One worker runs the jobs on the embedded store, and all results are kept. A burst ends before the
member has begun to write snapshots, pack keys and free history, and a long run pays for all three.
Exit code 0: the floor is met.
"""

import json
import sys
import tempfile
from pathlib import Path

import click

from benchmarks.jobs.compare_jobs import MIB, wait_for_results
from benchmarks.jobs.job_systems.coord_jobs import EmbeddedJobs
from benchmarks.support.cpu_time import cpu_seconds, resident_bytes

SLICES = 20
GROWTH_MAX = 2.4  # a sixth above what is reached


def member_costs(jobs: int, folder: Path) -> tuple[list[float], float]:
    """Return the member's microseconds for a job in each twentieth of a run, and its last MiB."""
    system, size, used_us = EmbeddedJobs(), jobs // SLICES, []
    try:
        system.start(folder)
        for done in range(size, size * SLICES + 1, size):
            before_s = cpu_seconds(system.nodes())
            system.enqueue_bulk("noop", size)
            wait_for_results(system, done)
            used_us.append(1e6 * (cpu_seconds(system.nodes()) - before_s) / size)
        return used_us, sum(map(resident_bytes, system.nodes())) / MIB
    finally:
        system.stop()


@click.command()
@click.option("--jobs", type=click.IntRange(SLICES), default=400_000, help="Jobs in the run.")
@click.option("-w", "form", type=click.Choice(["table", "json"]), default="table")
def main(jobs: int, form: str) -> None:
    """Compare the member's time for a job in the last quarter of a run with that at its start."""
    with tempfile.TemporaryDirectory(prefix="coord-long-run-") as folder:
        used_us, memory_mib = member_costs(jobs, Path(folder))
    last = used_us[-SLICES // 4 :]
    burst_us, steady_us = used_us[0], sum(last) / len(last)
    growth = steady_us / burst_us if burst_us else 0.0
    if form == "json":
        click.echo(json.dumps({"member_us": used_us, "growth": growth, "memory_mib": memory_mib}))
    else:
        click.echo(" ".join(f"{each:.0f}" for each in used_us))
        click.echo(f"burst {burst_us:.1f} us, last quarter {steady_us:.1f} us: {growth:.2f}")
        click.echo(f"memory at the end: {memory_mib:.0f} MiB")
    sys.exit(growth > GROWTH_MAX)


if __name__ == "__main__":
    main()
