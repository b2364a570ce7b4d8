"""What a member pays for the jobs that ran while it was away.

python -m benchmarks.cluster.long_absence --jobs 20000

It counts the CPU time of the member from its start until it has applied everything.
"""

import tempfile
from pathlib import Path

import click

import coord
from benchmarks.support.cpu_time import cpu_seconds
from benchmarks.support.real_jobs import PATIENCE_S, await_ended, worker
from benchmarks.support.varied_app import app, calls
from coord.testing.local_cluster import wait_for
from simulation.chaos.node_fleet import NodeFleet, started_fleet

_NAMES = ("n1", "n2", "n3")
# Without snapshots, the others have the whole log, as in a store that is larger than that log.
_KEPT_LOG = ("--snapshot-log-bytes", str(2**40), "--snapshot-replay-ms", "0")


def return_cpu_s(fleet: NodeFleet, client: coord.Client, name: str) -> float:
    """Start a member, and return its CPU time until it has the cluster's revision."""
    revision = client.put("returned").revision
    fleet.start_again(name)

    def has_caught_up() -> bool:
        try:
            return client.status(fleet.client(name), timeout=1).revision >= revision
        except coord.Unavailable:
            return False

    wait_for(has_caught_up, PATIENCE_S, lambda: fleet.log(name))
    process = fleet.machines[name].process
    assert process is not None
    return cpu_seconds([process.pid])


@click.command(help=__doc__, context_settings={"show_default": True})
@click.option("--jobs", default=20_000, help="Jobs that run during the absence.")
def main(jobs: int) -> None:
    """Print the CPU time of a plain restart and of a replay, and the rate."""
    options = (*_KEPT_LOG, "--log-bytes-in-memory", str(2**30))
    with (
        tempfile.TemporaryDirectory() as folder,
        started_fleet(Path(folder), *_NAMES, options=options) as fleet,
        coord.connect(fleet.endpoints(), timeout=60) as client,
    ):
        absent = next(name for name in _NAMES if name != fleet.leader())
        fleet.kill(absent)
        start_s = return_cpu_s(fleet, client, absent)
        fleet.kill(absent)
        with worker(Path(folder), fleet.endpoints()):
            app.enqueue_many(calls(jobs))
            await_ended(client, jobs)
        replay_s = return_cpu_s(fleet, client, absent)
    rate = jobs / max(replay_s - start_s, 0.01)
    click.echo(f"CPU time of a restart: {start_s:.2f} s, after {jobs} jobs: {replay_s:.2f} s")
    click.echo(f"replayed: {rate:.0f} jobs per second of CPU time")


if __name__ == "__main__":
    main()
