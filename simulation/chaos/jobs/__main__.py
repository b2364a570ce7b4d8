"""`python -m simulation.chaos.jobs`: tests the job framework under faults."""

import asyncio
import json
import statistics
import sys
import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import click

from coord.testing.local_cluster import started_cluster
from simulation.chaos.cluster.campaign import Cluster
from simulation.chaos.cluster.members import ChangingCluster, MemberChanges
from simulation.chaos.jobs.campaign import Campaign, Report
from simulation.chaos.jobs.fleet import Fleet
from simulation.chaos.jobs.plan import Plan
from simulation.chaos.node_fleet import started_fleet

_SHOWN_VIOLATIONS = 20


@click.command()
@click.option("--seconds", type=click.FloatRange(5, 3600), default=60.0, show_default=True)
@click.option("--seed", type=int, default=1, show_default=True)
@click.option("--rate", type=click.FloatRange(1, 5000), default=340.0, show_default=True)
@click.option("--workers", type=click.IntRange(3, 20), default=4, show_default=True)
@click.option("--ttl", type=click.FloatRange(0.5, 60), default=2.0, show_default=True)
@click.option("--hit-every", type=click.FloatRange(0.5, 600), default=2.0, show_default=True)
@click.option("--deploy-every", type=click.FloatRange(1, 600), default=4.7, show_default=True)
@click.option("--slots", type=click.IntRange(1, 16), default=4, show_default=True)
@click.option("--durable", type=click.FloatRange(0, 1), default=0.0, help="Share of durable jobs.")
@click.option("--nodes", type=click.IntRange(3, 9), default=3, show_default=True)
@click.option("--members", is_flag=True, help="Also add and remove members during the test.")
@click.option("-w", "write_out", type=click.Choice(["simple", "json"]), default="simple")
def main(
    seconds: float,
    seed: int,
    rate: float,
    workers: int,
    ttl: float,
    hit_every: float,
    deploy_every: float,
    slots: int,
    durable: float,
    nodes: int,
    members: bool,
    write_out: str,
) -> None:
    """Test the job framework while its processes and the leaders of the cluster are killed.

    Meanwhile workers are replaced as in a rolling deploy, and jobs and pipelines are cancelled.
    Every revision is checked as it is made. At the end, every acknowledged job must have ended
    exactly once and with the expected result. No job may start before its time or in spite of a
    stop, and no limit may be exceeded. No recorded step of a durable function may run again. The
    exit code is 1 if anything is wrong.
    """
    plan = Plan(
        seed, seconds, rate, workers, slots, ttl, hit_every,
        deploy_every_s=deploy_every, durable=durable,
    )  # fmt: skip

    def say(line: str) -> None:
        click.echo(line, err=True)

    with tempfile.TemporaryDirectory(prefix="coord-chaos-") as name, ExitStack() as stack:
        folder = Path(name)
        changes = None
        cluster: Cluster
        if members:
            nodes_fleet = stack.enter_context(started_fleet(folder, "n1"))
            cluster = ChangingCluster(nodes_fleet)
            changes = MemberChanges(nodes_fleet, say)
        else:
            cluster = stack.enter_context(
                started_cluster(folder, nodes=nodes, options=["--restart"])
            )
        fleet = Fleet(plan, lambda: cluster.endpoints, folder)
        beside = {"beside": partial(changes.run, seconds)} if changes else {}
        campaign = Campaign(plan, cluster, fleet, say, **beside)
        try:
            report = asyncio.run(campaign.run())
        finally:
            fleet.end()
        if changes:
            report.counts["changes of members"] = len(changes.done)
        if report.violations:
            click.echo(fleet.log.read_text(errors="replace")[-4000:], err=True)
    _print(plan, report, write_out)
    sys.exit(1 if report.violations or not report.hits else 0)


def _print(plan: Plan, report: Report, write_out: str) -> None:
    hand_overs_s = report.hand_overs_s or (0.0,)
    shown: dict[str, object] = {
        "seed": plan.seed,
        **{f"enqueued {kind}": count for kind, count in sorted(report.enqueued.items())},
        **{hit.value: count for hit, count in report.hits.items()},
        **dict(sorted(report.counts.items())),
        "jobs lost by a worker": len(report.returns_s),
        "in line again after s, median": round(statistics.median(report.returns_s or (0.0,)), 2),
        "claimed again after s, median": round(statistics.median(hand_overs_s), 2),
        "claimed again after s, max": round(max(hand_overs_s), 2),
        "settled after s": round(report.settled_s, 1),
        "violations": len(report.violations),
    }
    if write_out == "json":
        click.echo(json.dumps(shown))
    else:
        for name, value in shown.items():
            click.echo(f"{name:45} {value}")
    for line in report.violations[:_SHOWN_VIOLATIONS]:
        click.echo(f"VIOLATION: {line}", err=True)


main()
