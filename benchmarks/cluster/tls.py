"""What TLS costs a client and its node: the same messages with and without, in turns.

    python -m benchmarks.cluster.tls --rounds 5

Two ports of nodes that send everything back, each in a process of its own, and one client. Counted
are messages there and back, by how many are under way at once, and connections made one after
another; besides, the CPU time that each took at both ends together.
"""

import multiprocessing
import os
import select
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NamedTuple

import click

from benchmarks.support.cpu_time import cpu_seconds
from coord.transport.base import LinkEvent
from coord.transport.settings import LinkSettings, TlsFiles
from coord.transport.zmtp import open_node_transport
from coord.transport.zmtp_channel import ZmtpChannel, ZmtpDialer
from tests.transport.certificates import Authority

SMALL, LARGE = bytes(100), bytes(1 << 20)
PATIENCE_S = 10.0


class Port(NamedTuple):
    """Where to connect, and the process behind it."""

    address: str
    pid: int


class Cost(NamedTuple):
    """What something costs that is done again and again."""

    per_s: float
    """How often it was done in a second."""
    cpu_us: float
    """Processor time at both ends together."""


Load = Callable[[ZmtpDialer, Port, float], Cost]
"""Keeps a port busy for so many seconds."""


def serve(scheme: str, files: TlsFiles, told: Connection) -> None:
    """Send back what comes to a port, whose address is told first."""
    node = open_node_transport(
        "tcp://127.0.0.1:0", f"{scheme}://127.0.0.1:0", client_settings=LinkSettings(tls=files)
    )
    told.send(node.listener.address)
    while True:
        node.poller.wait(1000)
        for route, payload in node.listener.receive(4096, 1 << 26):
            node.listener.send(route, payload)


@contextmanager
def serving(scheme: str, files: TlsFiles) -> Iterator[Port]:
    """Give a port that sends everything back, and end it afterwards."""
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    process = context.Process(target=serve, args=(scheme, files, theirs), daemon=True)
    process.start()
    try:
        yield Port(ours.recv(), process.pid or 0)
    finally:
        process.kill()
        process.join()


def wait_for(channel: ZmtpChannel) -> None:
    """Sleep until something happens to a channel."""
    if not select.select(channel.filenos(), [], [], PATIENCE_S)[0]:
        raise click.ClickException(f"{channel.address} is silent")


def connected(dialer: ZmtpDialer, address: str) -> ZmtpChannel:
    """Return a channel that is up."""
    channel = dialer.dial(address)
    while LinkEvent.UP not in channel.link_events():
        if channel.fault:
            raise click.ClickException(f"{address}: {channel.fault}")
        wait_for(channel)
    return channel


class Meter:
    """Counts from now on, for some seconds."""

    def __init__(self, port: Port, seconds: float) -> None:
        self._pids = port.pid, os.getpid()
        self._cpu_s = cpu_seconds(self._pids)
        self._began_s = time.perf_counter()
        self._end_s = self._began_s + seconds
        self.count = 0

    @property
    def is_running(self) -> bool:
        """Whether there is time left, or nothing was counted yet."""
        return not self.count or time.perf_counter() < self._end_s

    def cost(self) -> Cost:
        """Return what one of those counted cost."""
        took_s = time.perf_counter() - self._began_s
        cpu_s = cpu_seconds(self._pids) - self._cpu_s
        return Cost(self.count / took_s, cpu_s / self.count * 1e6)


def exchange(payload: bytes, in_flight: int) -> Load:
    """Return what sends messages there and back, so many at a time."""

    def run(dialer: ZmtpDialer, port: Port, seconds: float) -> Cost:
        channel = connected(dialer, port.address)
        meter = Meter(port, seconds)
        for _ in range(in_flight):
            channel.send(payload)
        while meter.is_running:
            arrived = channel.receive(in_flight)
            for message in arrived:
                channel.send(message)
            meter.count += len(arrived)
            if not arrived:
                wait_for(channel)
        channel.close()
        return meter.cost()

    return run


def connect_again(dialer: ZmtpDialer, port: Port, seconds: float) -> Cost:
    """Make one connection after another."""
    meter = Meter(port, seconds)
    while meter.is_running:
        connected(dialer, port.address).close()
        meter.count += 1
    return meter.cost()


LOADS = {
    "100 bytes, 1 in flight": exchange(SMALL, 1),
    "100 bytes, 1000 in flight": exchange(SMALL, 1000),
    "1 MiB, 1 in flight": exchange(LARGE, 1),
    "connections": connect_again,
}


@click.command()
@click.option("--rounds", default=5, show_default=True, type=click.IntRange(1))
@click.option("--seconds", default=1.0, show_default=True, help="For one load on one port.")
def main(rounds: int, seconds: float) -> None:
    """Print medians of all rounds, without and with TLS."""
    with tempfile.TemporaryDirectory() as folder:
        authority = Authority(Path(folder))
        files = authority.member()
        dialer = ZmtpDialer(LinkSettings(tls=authority.client()))
        with serving("tcp", files) as plain, serving("tls", files) as secure:
            click.echo(f"{'':26}{'plain /s':>10}{'TLS /s':>10}{'plain us':>10}{'TLS us':>10}")
            for name, load in LOADS.items():
                turns = [
                    (*load(dialer, plain, seconds), *load(dialer, secure, seconds))
                    for _ in range(rounds)
                ]
                rate, cpu_us, tls_rate, tls_cpu_us = map(
                    statistics.median, zip(*turns, strict=True)
                )
                click.echo(
                    f"{name:26}{rate:10,.0f}{tls_rate:10,.0f}{cpu_us:10,.1f}{tls_cpu_us:10,.1f}"
                )
        dialer.close()


if __name__ == "__main__":
    main()
