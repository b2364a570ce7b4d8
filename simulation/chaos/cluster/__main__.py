"""`python -m simulation.chaos.cluster`: run a campaign and print the result."""

import asyncio
import json
import statistics
import sys
import tempfile
from functools import partial
from pathlib import Path

import click

from coord.testing.local_cluster import started_cluster
from simulation.chaos.cluster.campaign import Campaign, Plan, Report
from simulation.chaos.cluster.members import MembersCampaign
from simulation.chaos.cluster.mixed import TRANSPORTS, MixedCampaign
from simulation.chaos.node_fleet import started_fleet

_SHOWN_VIOLATIONS = 20


@click.command()
@click.option("--seconds", type=click.FloatRange(5, 3600), default=60.0, show_default=True)
@click.option("--writers", type=click.IntRange(1, 100), default=8, show_default=True)
@click.option("--watchers", type=click.IntRange(0, 100), default=4, show_default=True)
@click.option("--kill-every", type=click.FloatRange(1, 600), default=5.0, show_default=True)
@click.option(
    "--pause", is_flag=True, help="Pause the leader for two seconds instead of killing it."
)
@click.option("--nodes", type=click.IntRange(3, 9), default=3, show_default=True)
@click.option("--members", is_flag=True, help="Also add and remove members during the test.")
@click.option(
    "--mixed", is_flag=True, help="Run members on both transports, and switch at restarts."
)
@click.option("-w", "write_out", type=click.Choice(["simple", "json"]), default="simple")
def main(
    seconds: float,
    writers: int,
    watchers: int,
    kill_every: float,
    pause: bool,
    nodes: int,
    members: bool,
    mixed: bool,
    write_out: str,
) -> None:
    """Kill the leader of a real cluster repeatedly while clients write and watch.

    At the end, it checks that every acknowledged write exists exactly once, and that every watcher
    received every revision once and in order. The exit code is 1 if not.
    """
    plan = Plan(seconds, writers, watchers, kill_every, pause)
    if members and mixed:
        raise click.UsageError("--members and --mixed cannot be combined")
    if members:
        _change_members(plan, write_out)
    progress = partial(click.echo, err=True)
    with tempfile.TemporaryDirectory(prefix="coord-chaos-") as folder:
        if mixed:
            names = [f"n{number}" for number in range(1, nodes + 1)]
            with started_fleet(Path(folder), *names, transports=TRANSPORTS) as fleet:
                report = asyncio.run(MixedCampaign(plan, fleet, progress).run())
        else:
            with started_cluster(Path(folder), nodes=nodes, options=["--restart"]) as cluster:
                report = asyncio.run(Campaign(plan, cluster, progress).run())
    _print(report, write_out)
    sys.exit(1 if report.violations or not report.gaps_ms or not report.acknowledged else 0)


def _change_members(plan: Plan, write_out: str) -> None:
    with (
        tempfile.TemporaryDirectory(prefix="coord-chaos-") as folder,
        started_fleet(Path(folder), "n1") as fleet,
    ):
        campaign = MembersCampaign(plan, fleet, lambda line: click.echo(line, err=True))
        report = asyncio.run(campaign.run())
    _print(report, write_out, changes=len(campaign.changes.done))
    sys.exit(1 if report.violations or not report.acknowledged else 0)


def _print(report: Report, write_out: str, **more: int) -> None:
    shown = {
        **more,
        "acknowledged": report.acknowledged,
        "unknown": report.unknown,
        "not_done": report.undone,
        "revisions": report.revisions,
        "events_seen": report.events_seen,
        "hits": len(report.gaps_ms),
        "resume_ms_median": round(statistics.median(report.gaps_ms or (0.0,)), 1),
        "resume_ms_max": round(max(report.gaps_ms, default=0.0), 1),
        "longest_pause_ms": round(report.longest_pause_ms, 1),
        "violations": len(report.violations),
    }
    if write_out == "json":
        click.echo(json.dumps(shown))
    else:
        for name, value in shown.items():
            click.echo(f"{name:18} {value}")
    for line in report.violations[:_SHOWN_VIOLATIONS]:
        click.echo(f"VIOLATION: {line}", err=True)


main()
