"""`coord worker start`: the command and its options."""

import math
import os
import re
from contextlib import suppress
from typing import Any

import click

from coord.cli.access import access_options, endpoints_option, hand_on
from coord.cli.jobs.parts.app_name import checked_app_name
from coord.cli.jobs.workers.worker_options import run_worker
from coord.cli.settings import ConfigurableCommand
from coord.monitoring.address import http_address_fault
from coord.process.log_options import LOG_FORMATS, LOG_LEVELS
from coord.protocol.limits import LEASE_TTL_MS_MAX
from coord.workers.jobs.fields.stored_fields import NEWEST_LEVEL
from coord.workers.worker.settings import (
    APP_PATTERN,
    CLEANUP_S,
    GRACE_S,
    PROCESSES_MAX,
    SLOTS_MAX,
    usable_processors,
)

SECONDS_MAX = LEASE_TTL_MS_MAX // 1000
_UNITS = {"K": 1024, "M": 1024**2, "G": 1024**3}


class _Size(click.ParamType[int]):
    """A size in bytes: 300M, 2G."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return bytes."""
        if isinstance(value, int):
            return value
        digits, unit = (value[:-1], value[-1].upper()) if value[-1:].isalpha() else (value, "")
        if not digits.isdecimal() or (unit and unit not in _UNITS):
            self.fail(f"{value!r} is not a size, such as 300M or 2G", param, ctx)
        return int(digits) * _UNITS.get(unit, 1)


class _Processes(click.ParamType[int | str]):
    """A number of processes, or "auto"."""

    name = "processes"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> int | str:
        """Return the number, or "auto"."""
        text = str(value).strip().lower()
        if text == "auto":
            return text
        with suppress(ValueError):
            if 1 <= int(text) <= PROCESSES_MAX:
                return int(text)
        self.fail(f"{value!r} is neither a number from 1 to {PROCESSES_MAX} nor auto", param, ctx)


def _in_s(context: click.Context, parameter: click.Parameter, value: float) -> float:
    if not math.isfinite(value):
        raise click.BadParameter(f"{value} is not a number of seconds", context, parameter)
    return value


def _in_ms(context: click.Context, parameter: click.Parameter, value: float) -> int:
    return round(1000 * _in_s(context, parameter, value))


def _app(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    value = checked_app_name(context, parameter, value)
    if value is not None and not re.fullmatch(APP_PATTERN, value):
        detail = f"{value!r} is neither a module nor of the form package.module:attribute"
        raise click.BadParameter(detail, context, parameter)
    return value


def _http(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    if value and (fault := http_address_fault("listen-http", value)):
        raise click.BadParameter(fault, context, parameter)
    return value


@click.command(
    name="start",
    cls=ConfigurableCommand,
    table="worker",
    common=("app", "queues", "slots", "grace_s", "log_format", "until_empty", "endpoints"),
)
@click.option(
    "-A",
    "--app",
    envvar="COORD_APP",
    callback=_app,
    help="The application: package.module:attribute, or a module that has one App. "
    "Required, except with --only-steward.",
)
@click.option(
    "--include",
    multiple=True,
    metavar="MODULE",
    help="Also import this module, or all modules of this package. May be repeated.",
)
@click.option(
    "-Q",
    "--queues",
    multiple=True,
    help="Queues to serve: a,b,c. May be repeated. A pattern such as 'mail.*' or '*' also covers "
    "queues that appear later. Default: 'default' and all queues that the application's jobs, "
    "periodic schedules and their stages declare, served equally.",
)
@click.option(
    "-X",
    "--exclude-queues",
    multiple=True,
    help="Queues or patterns to skip, even if they match a pattern of -Q. May be repeated.",
)
@click.option(
    "--fair",
    is_flag=True,
    help="Serve all queues equally. By default, queues listed earlier have priority, and the "
    "queues of one pattern are served equally.",
)
@click.option(
    "-c",
    "--slots",
    type=click.IntRange(1, SLOTS_MAX),
    default=usable_processors,
    show_default="number of available CPUs",
    help="Number of jobs to run at the same time.",
)
@click.option(
    "--processes",
    type=_Processes(),
    metavar="NUMBER|auto",
    help="Number of child processes for plain def jobs, or auto to start them when jobs need them. "
    "Async and thread jobs share one additional process. Default: auto if there are such jobs, "
    "and otherwise one per slot.",
)
@click.option(
    "--preload",
    is_flag=True,
    help="Import the application once, and fork the child processes from it (Linux).",
)
@click.option(
    "--overlap-hooks",
    is_flag=True,
    help="In a reload, enter the new around_process hooks before the old child "
    "exits. Do not use this if a hook holds a port, lock or GPU.",
)
@click.option(
    "-n",
    "--name",
    help="A name that no other live worker has. Default: host, process ID and a random suffix.",
)
@click.option("--tag", "tags", multiple=True, help="A label to show in lists. May be repeated.")
@click.option(
    "--ttl",
    "ttl_ms",
    type=click.FloatRange(0.1, SECONDS_MAX),
    default=10.0,
    show_default=True,
    callback=_in_ms,
    help="Lease time in seconds. If the worker dies, other workers get its jobs after this time.",
)
@click.option(
    "--grace",
    "grace_s",
    type=click.FloatRange(0, SECONDS_MAX),
    default=GRACE_S,
    show_default=True,
    callback=_in_s,
    help="Seconds for running jobs to finish after TERM; then they are interrupted. Jobs that "
    "cannot run again may always finish.",
)
@click.option(
    "--finish-unrestartable",
    is_flag=True,
    envvar="COORD_FINISH_UNRESTARTABLE",
    help="Even with --grace, wait for jobs that cannot run again. This is the default.",
)
@click.option(
    "--cleanup",
    "cleanup_s",
    type=click.FloatRange(0, SECONDS_MAX),
    default=CLEANUP_S,
    show_default=True,
    callback=_in_s,
    help="Seconds for interrupted jobs, and then for hooks, to clean up before they are killed.",
)
@click.option(
    "--cancel-grace",
    "cancel_grace_ms",
    type=click.FloatRange(0, SECONDS_MAX),
    default=5.0,
    show_default=True,
    callback=_in_ms,
    help="Seconds for a cancelled job to stop before it is interrupted, and for the work that "
    "a failed `def` job has started to end before it is killed.",
)
@click.option(
    "--leftover-wait",
    "leftover_wait_ms",
    type=click.FloatRange(0, SECONDS_MAX),
    default=600.0,
    show_default=True,
    callback=_in_ms,
    help="Maximum seconds that the retry of an async or thread job waits for the tasks, threads "
    "and programs of its failed attempt, and that any job waits for a call that has timed out.",
)
@click.option(
    "--jobs-per-child-max",
    type=click.IntRange(0),
    default=0,
    help="Replace a child process after this many jobs.",
)
@click.option(
    "--job-log-size",
    type=_Size(),
    default="16K",
    show_default=True,
    help="How much of the end of each attempt's log is kept in the job's record, from 1K to 256K.",
)
@click.option(
    "--job-log-head",
    type=_Size(),
    default="4M",
    show_default=True,
    help="How much of the beginning of a longer log is also kept, up to 32M. 0 keeps only the end.",
)
@click.option(
    "--child-memory-max",
    type=_Size(),
    default="0",
    help="Replace a child process that uses more memory than this after a job, such as 300M.",
)
@click.option(
    "--child-memory-kill",
    type=_Size(),
    default="0",
    help="Kill a child process if it and its programs use more memory than this during a job,"
    " such as 2G.",
)
@click.option(
    "--queue-slots",
    multiple=True,
    metavar="QUEUE=N",
    help="Limit the slots that one queue can use, such as video=1. A batch uses one. May be "
    "repeated.",
)
@click.option(
    "--child-memory-hard",
    type=_Size(),
    default="0",
    help="Maximum address space of a child process, such as 2G.",
)
@click.option(
    "--listen-http",
    callback=_http,
    help="Address for health and metrics: http://host:port. Default: none.",
)
@click.option(
    "--log-level",
    type=click.Choice(LOG_LEVELS),
    default="info",
    show_default=True,
    help="Minimum level of log messages. At info, each job is logged.",
)
@click.option(
    "--log-format",
    type=click.Choice(LOG_FORMATS),
    default="console",
    show_default=True,
    help="Plain text or JSON.",
)
@click.option(
    "--format-level",
    type=int,
    default=NEWEST_LEVEL,
    show_default=True,
    help="Keep the job space at this format level, so that you can return to the previous release.",
)
@click.option(
    "--no-steward",
    is_flag=True,
    help="Never become the steward, which starts schedules and delayed jobs for all workers.",
)
@click.option(
    "--only-steward",
    is_flag=True,
    help="Run only the steward and no jobs, so that schedules start even without other workers.",
)
@click.option(
    "--reload",
    is_flag=True,
    help="Replace child processes when a Python file in the current folder changes.",
)
@click.option(
    "--until-empty", is_flag=True, help="Exit when the queues have no ready or running jobs."
)
@click.option(
    "--max-jobs",
    type=click.IntRange(0),
    default=0,
    help="Exit after this many jobs; each attempt counts. Default: never.",
)
@click.option(
    "--max-idle",
    type=click.FloatRange(0, SECONDS_MAX),
    default=0.0,
    callback=_in_s,
    help="Exit after this many seconds without a job. Default: never.",
)
@click.option(
    "--no-apply",
    is_flag=True,
    help="Do not store the application's schedules, gates and limits. Use `coord apply` instead.",
)
@click.option(
    "--relay",
    multiple=True,
    metavar="DATABASE",
    help="Also relay an outbox in this database, which the application does not declare. May be "
    "repeated.",
)
@click.option(
    "--no-relay",
    is_flag=True,
    help="Do not relay the application's outboxes. Use `coord outbox relay` instead.",
)
@click.option(
    "--relay-table", metavar="TABLE", help="The outbox table for --relay. Default: coord_outbox."
)
@click.option("--space", help="Job space: the prefix of all job keys. Default: the application's.")
@click.option(
    "--expect-space",
    envvar="COORD_EXPECT_SPACE",
    metavar="SPACE",
    help="Refuse to start in any other job space. Default: COORD_EXPECT_SPACE.",
)
@click.option("--parent-pid", type=int, hidden=True)
@click.option("--reload-pid", type=int, hidden=True, help="For ExecReload of the systemd unit.")
@access_options
@endpoints_option("the application's endpoints, or the embedded store")
@click.option(
    "--read-from",
    type=click.Choice(["leader", "any"]),
    default="leader",
    show_default=True,
    help="Node to read from: the leader is fastest; any spreads the load of many workers.",
)
def start(**options: Any) -> int:
    """Start a worker that runs an application's jobs.

    After TERM or Ctrl-C, running jobs have the grace period to finish. Jobs that are still running
    after that are interrupted, clean up, and return to the queue. The worker waits for jobs that
    cannot run again. A second TERM, or QUIT, kills all jobs immediately.

    \b
    Example:
        coord worker start -A shop.jobs:app -Q mail,default -c 4
        coord worker start -A shop.jobs:app -Q 'urgent,tenant.*'
    """
    hand_on(os.environ)
    return run_worker(options)
