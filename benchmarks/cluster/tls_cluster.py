"""What TLS costs a cluster's users: the same work on three nodes with and without, in turns.

    python -m benchmarks.cluster.tls_cluster --rounds 5

With TLS, clients and members show certificates. Each turn has a fresh cluster and a fresh process.
"""

import multiprocessing
import os
import statistics
import tempfile
from pathlib import Path
from typing import NamedTuple

import click

from benchmarks.cluster.workloads import WORKLOADS, CoordSetting, run_coord
from benchmarks.jobs.compare_jobs import round_trips
from benchmarks.jobs.job_systems.coord_jobs import CoordJobs
from coord.transport.settings import TlsFiles
from tests.transport.certificates import Authority


class Turn(NamedTuple):
    """What one turn showed."""

    lone_put_per_s: float
    puts_per_s: float
    trip_ms: float


class SecureJobs(CoordJobs):
    """JobSystem over coord with TLS between all, where there are certificates."""

    def __init__(self, member: TlsFiles | None, client: TlsFiles | None) -> None:
        super().__init__()
        if member is not None:
            self.options = (
                f"--cert-file={member.cert_file}",
                f"--key-file={member.key_file}",
                f"--trusted-ca-file={member.ca_file}",
            )
        if client is not None:
            os.environ["COORD_CACERT"] = client.ca_file
            os.environ["COORD_CERT"] = client.cert_file
            os.environ["COORD_KEY"] = client.key_file


def take_turn(member: TlsFiles | None, client: TlsFiles | None, share: float) -> Turn:
    """Start a cluster and a worker, put every load on them, and end them."""
    lone, many = (
        next(each for each in WORKLOADS if each.name == name)
        for name in ("put, 1 in flight", "put, 1000 in flight")
    )
    with tempfile.TemporaryDirectory() as folder:
        jobs = SecureJobs(member, client)
        try:
            jobs.start(Path(folder))
            trips_ms = round_trips(jobs, round(1000 * share))
            endpoints = os.environ["COORD_ENDPOINTS"]
            rate, rate_of_many = (
                run_coord(load, CoordSetting(1), endpoints, first, share)["per_second"]
                for first, load in ((0, lone), (1_000_000, many))
            )
        finally:
            jobs.stop()
    return Turn(rate, rate_of_many, statistics.median(trips_ms))


@click.command()
@click.option("--rounds", default=5, show_default=True, type=click.IntRange(1))
@click.option("--share", default=0.5, show_default=True, help="Length of the runs; 1.0 is full.")
def main(rounds: int, share: float) -> None:
    """Print medians of all rounds, without and with TLS."""
    spawn = multiprocessing.get_context("spawn")
    turns: dict[str, list[Turn]] = {"plain": [], "TLS": []}
    with tempfile.TemporaryDirectory() as folder:
        authority = Authority(Path(folder))
        files = {"plain": (None, None), "TLS": (authority.member(), authority.client())}
        for number in range(rounds):
            # Whoever goes first alternates.
            for kind in sorted(turns, reverse=bool(number % 2)):
                with spawn.Pool(1) as process:
                    turns[kind].append(process.apply(take_turn, (*files[kind], share)))
    plain, secure = (
        Turn(*map(statistics.median, zip(*turns[kind], strict=True))) for kind in ("plain", "TLS")
    )
    click.echo(f"{'':30}{'plain':>10}{'TLS':>10}{'ratio':>8}")
    for name, without, with_tls in zip(
        ("put, 1 in flight, /s", "put, 1000 in flight, /s", "a job there and back, ms"),
        plain,
        secure,
        strict=True,
    ):
        click.echo(f"{name:30}{without:>10,.1f}{with_tls:>10,.1f}{with_tls / without:>8.2f}")


if __name__ == "__main__":
    main()
