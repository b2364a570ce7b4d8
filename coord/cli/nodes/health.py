"""`coord health`: checks whether members can serve."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import attrs
import click

import coord
from coord.cli.connection import with_client
from coord.cli.output import Format, Table, print_note, print_result, write_out
from coord.client.config.settings import endpoints_from
from coord.doctor.links import SILENT_MS
from coord.durations import span_text
from coord.errors import CoordError, ErrorCode, Refused
from coord.process.exit_codes import ExitCode
from coord.protocol.member_warnings import member_warnings

KEY = "health"  # it need not exist: only the answer matters
ASIDE_MAX = 32
_EXPLAIN_MS = 1_000.0


@attrs.frozen
class Health:
    """How one member answered.

    Attributes:
        endpoint: its client address.
        took_ms: how long the read took.
        error: why it is unhealthy; "" if it is healthy.
        warnings: what is wrong with it, though it is healthy.
    """

    endpoint: str
    took_ms: float
    error: str = ""
    warnings: tuple[str, ...] = ()


@click.command(name="health")
@write_out()
@with_client
def health(client: coord.Client, form: Format) -> int:
    """Check whether the members in --endpoints are healthy; exit with 4 if one is not.

    A member is healthy if it answers a linearizable read, which needs a quorum, and no disk space
    alarm is active. Only the listed members are checked, so you can use this as a probe for a
    single member.

    \b
    Example, as a probe for one member:
        coord health --endpoints tcp://127.0.0.1:7412 --timeout 2
    """
    endpoints = endpoints_from(click.get_current_context().params["endpoints"], os.environ)
    with ThreadPoolExecutor(ASIDE_MAX) as aside:
        checks = list(aside.map(lambda endpoint: _check(client, endpoint), endpoints or ("",)))

    def print_text() -> None:
        for check in checks:
            click.echo(_as_line(check), err=bool(check.error))

    def print_warnings() -> None:
        for warning in (*check.warnings for check in checks):
            click.echo(f"warning: {warning}", err=True)

    rows = ((check.endpoint, not check.error, _took(check), check.error) for check in checks)
    print_result(
        form,
        map(_as_json, checks),
        print_text,
        Table(("endpoint", "health", "took", "error"), rows),
    )
    print_note(form, print_warnings)
    return ExitCode.UNAVAILABLE if any(check.error for check in checks) else ExitCode.OK


def _check(client: coord.Client, endpoint: str) -> Health:
    """Check one member; "" means the embedded store."""
    began_s = time.monotonic()
    took_ms = 0.0
    try:
        _read(client, endpoint or None)
        took_ms = 1000 * (time.monotonic() - began_s)
        status = client.status(endpoint or None)
    except CoordError as error:
        took_ms = took_ms or 1000 * (time.monotonic() - began_s)
        why = str(error) or type(error).__name__
        return Health(endpoint or "embedded", took_ms, why + _causes(client, endpoint or None))
    alarms = f"Active Alarm(s): {', '.join(status.alarms)}" if status.alarms else ""
    own = [member.client for member in status.members if member.node == status.node]
    warnings = tuple(f"{status.name} {warning}" for warning in member_warnings(status))
    return Health(endpoint or next(iter(own), "embedded"), took_ms, alarms, warnings)


def _causes(client: coord.Client, endpoint: str | None) -> str:
    """Return what a member that fails reads says about its machine and its leader."""
    try:
        status = client.status(endpoint, timeout=_EXPLAIN_MS / 1000)
    except CoordError:
        return ""
    warnings = "".join(f"; {status.name} {warning}" for warning in member_warnings(status))
    if status.leader or status.standing_ms < 0:
        return warnings
    others = [peer for peer in status.peers if 0 <= peer.silent_ms < SILENT_MS]
    hears = "" if others or not status.peers else " and has no contact with any other member"
    return f"{warnings}; {status.name} has had no leader for {span_text(status.standing_ms)}{hears}"


def _read(client: coord.Client, endpoint: str | None) -> None:
    """Read a key.

    As in etcd, a refusal for lack of permission also proves that the member is healthy.
    """
    try:
        client.get(KEY, endpoint=endpoint)
    except Refused as error:
        if error.code is not ErrorCode.PERMISSION_DENIED:
            raise


def _as_line(check: Health) -> str:
    if check.error:
        return f"{check.endpoint} is unhealthy: failed to commit proposal: {check.error}"
    return f"{check.endpoint} is healthy: successfully committed proposal: took = {_took(check)}"


def _as_json(check: Health) -> dict[str, Any]:
    warnings: dict[str, Any] = {
        "endpoint": check.endpoint,
        "health": not check.error,
        "took": _took(check),
    }
    if check.error:
        warnings["error"] = check.error
    return {**warnings, "warnings": list(check.warnings)} if check.warnings else warnings


def _took(check: Health) -> str:
    return f"{check.took_ms:.3f}ms"
