"""`coord bench`: measure a cluster under load.

`--clients` is the total number of concurrent requests. Each is a coroutine that sends one request
at a time, as an application would. The client library combines the requests of its process.
"""

import asyncio
import functools
import os
from collections.abc import Callable
from typing import Any

import attrs
import click

from coord import aio
from coord.cli.access import access_options, endpoints_option, hand_on
from coord.cli.arguments import SECONDS
from coord.cli.benchmark.bench_ops import NEEDS_KEYS, fill
from coord.cli.benchmark.bench_plan import LoadPlan, share_of, split_plan
from coord.cli.benchmark.bench_processes import run_plans
from coord.cli.benchmark.bench_report import Report, merge
from coord.cli.output import Format, Table, print_bytes, print_result, write_out
from coord.process.exit_codes import ExitCode

Command = Callable[..., Any]


@click.group(name="bench")
def bench() -> None:
    """Measure the rate and latency of one kind of request.

    Writes keys under the prefix bench/ and does not delete them.

    \b
    Example:
        coord bench put --clients 1000 --total 100000 --processes 2
        coord bench get --clients 1000 -w json
        coord bench watch --clients 100 --total 1000 --writes 10
    """


def _load_options(clients: int, total: int) -> Callable[[Command], Command]:
    """Add the options common to all loads, and print the returned report."""

    def decorate(command: Command) -> Command:
        @click.option(
            "--clients", type=click.IntRange(1, 100_000), default=clients, show_default=True,
            help="Total number of concurrent requests (for watch: watchers).",
        )  # fmt: skip
        @click.option(
            "--total", type=click.IntRange(1), default=total, show_default=True,
            help="Total number of requests (for watch: writes).",
        )  # fmt: skip
        @click.option(
            "--processes", type=click.IntRange(1, 64), default=1, show_default=True,
            help="Number of client processes, with one connection each.",
        )  # fmt: skip
        @click.option(
            "--key-size", "key_bytes", type=click.IntRange(22, 4096), default=32,
            show_default=True, help="Size of a key in bytes.",
        )  # fmt: skip
        @click.option(
            "--val-size", "value_bytes", type=click.IntRange(20, 1 << 20), default=256,
            show_default=True, help="Size of a value in bytes.",
        )  # fmt: skip
        @click.option(
            "--keys", type=click.IntRange(1, 10_000_000), default=10_000, show_default=True,
            help="Number of different keys to read; they are written first.",
        )  # fmt: skip
        @click.option(
            "--first", type=click.IntRange(0), default=0, show_default=True,
            help="Number of the first key to write; change it to write different keys. Not "
                    "for watch.",
        )  # fmt: skip
        @endpoints_option()
        @click.option(
            "--timeout", "timeout_ms", type=SECONDS, default="10", show_default=True,
            help="Timeout of a request in seconds, including retries.",
        )  # fmt: skip
        @access_options
        @write_out()
        @functools.wraps(command)
        def run(form: Format, processes: int, endpoints: str | None, **options: Any) -> int:
            hand_on(os.environ)  # the processes of the load open their own connections
            addresses = tuple(part.strip() for part in (endpoints or "").split(",") if part.strip())
            plan = LoadPlan(op=command.__name__, endpoints=addresses, **_own(options))
            report = command(plan, processes, **_others(options))
            _print(report, form)
            return ExitCode.NOT_DONE if report.failed else ExitCode.OK

        return run

    return decorate


_OTHERS = ("writes",)


def _own(options: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in options.items() if name not in _OTHERS}


def _others(options: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in options.items() if name in _OTHERS}


def _print(report: Report, form: Format) -> None:

    fields = report.to_json()
    print_result(
        form,
        fields,
        lambda: print_bytes(*(line.encode() for line in report.to_lines())),
        Table(fields, [fields.values()]),
    )


def run_load(plan: LoadPlan, processes: int) -> Report:
    """Run one load other than watches, and measure it."""
    if plan.op in NEEDS_KEYS:
        asyncio.run(_fill(plan))
    return merge(plan.op, plan.clients, run_plans(split_plan(plan, processes)))


async def _fill(plan: LoadPlan) -> None:
    async with aio.connect(plan.endpoints or None, timeout=plan.timeout_ms / 1000) as client:
        await fill(client, plan)


def run_watch(plan: LoadPlan, processes: int, writes: int) -> Report:
    """Let clients watch a prefix while another process writes to it, and measure the events."""
    processes = min(processes, plan.clients)
    watching = [
        attrs.evolve(plan, clients=share_of(plan.clients, processes, place), watch_total=plan.total)
        for place in range(processes)
    ]
    writing = attrs.evolve(plan, op="watched", clients=min(writes, plan.total), first=0)
    *shares, writer = run_plans([*watching, writing])
    report = merge("watch", plan.clients, shares, began_ns=writer.began_ns)
    return attrs.evolve(report, failed=report.failed + writer.failed)


def _add(op: str, words: str, clients: int, total: int) -> None:
    def command(plan: LoadPlan, processes: int) -> Report:
        return run_load(plan, processes)

    command.__name__ = op
    command.__doc__ = (
        f"{words}\n\n\b\nExample:\n    coord bench {op} --clients 1000 --processes 2\n"
    )
    bench.command(name=op)(_load_options(clients, total)(command))


_add("put", "Write new keys in random order.", 1000, 100_000)
_add("get", "Read keys with linearizable reads.", 1000, 100_000)
_add("sget", "Read keys from the state of one node, which may be stale.", 1000, 100_000)
_add("txn", "Write new keys with transactions: put if missing, else read.", 1000, 100_000)
_add("keepalive", "Renew leases, one per client.", 100, 20_000)
_add("mixed", "Four reads per write, on the same keys.", 1000, 100_000)


@bench.command(name="watch")
@click.option(
    "--writes", type=click.IntRange(1, 10_000), default=1, show_default=True,
    help="Number of concurrent writes.",
)  # fmt: skip
@_load_options(clients=100, total=1000)
def watch(plan: LoadPlan, processes: int, writes: int) -> Report:
    """Measure watches under a write load.

    Many watchers follow a prefix while another process writes to it.

    The rate counts events delivered to all watchers. The latency is the time from the start of the
    put until a watcher has the event. A duplicate event counts as a failure; a missing one stops
    the run.

    \b
    Example:
        coord bench watch --clients 100 --total 1000 --writes 10
    """
    return run_watch(plan, processes, writes)
