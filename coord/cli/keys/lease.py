"""`coord lease`: leases, and the keys attached to them."""

import threading
from typing import Any

import click

import coord
from coord.cli.arguments import LEASE, SECONDS, lease_text, seconds_text
from coord.cli.connection import with_client
from coord.cli.output import (
    Format,
    Table,
    bytes_json,
    header_json,
    print_result,
    readable,
    write_out,
)
from coord.errors import ErrorCode, error_from
from coord.protocol.requests import LeaseKeepAliveReply, LeaseTimeToLiveReply

_RENEWALS_PER_TTL = 3


@click.group(name="lease")
def lease() -> None:
    """Create, renew, list and revoke leases.

    Keys that were put with --lease are deleted when the lease ends. Lease ids are hexadecimal.

    \b
    Example:
        coord lease grant 30
        coord put --lease 3513a202ebaf0c0d service/a 10.0.0.1:80
        coord lease keep-alive 3513a202ebaf0c0d
    """


@lease.command(name="grant")
@click.argument("ttl", type=SECONDS)
@click.option("--id", "wanted", type=LEASE, default="0", help="Use this lease id, if it is free.")
@write_out()
@with_client
def grant(client: coord.Client, form: Format, ttl: int, wanted: int) -> None:
    """Create a lease that expires after TTL seconds. Decimals are allowed.

    \b
    Example:
        coord lease grant 30
        coord lease grant 0.5
    """
    reply = client.grant(ttl=ttl / 1000, lease=wanted)
    print_result(
        form,
        {"ID": reply.lease, "TTL": _seconds(reply.ttl_ms), "TTL_ms": reply.ttl_ms},
        f"lease {lease_text(reply.lease)} granted with TTL({seconds_text(reply.ttl_ms)}s)",
        Table(("lease", "ttl"), [(lease_text(reply.lease), seconds_text(reply.ttl_ms))]),
    )


@lease.command(name="revoke")
@click.argument("lease_id", type=LEASE)
@write_out()
@with_client
def revoke(client: coord.Client, form: Format, lease_id: int) -> None:
    """Revoke a lease.

    The keys attached to LEASE_ID are deleted. Keys that were claimed with this lease, such as queue
    items, are not deleted: they move back to where they were before the claim.

    \b
    Example:
        coord lease revoke 3513a202ebaf0c0d
    """
    reply = client.revoke(lease_id)
    print_result(
        form,
        {"header": header_json(reply.revision)},
        f"lease {lease_text(lease_id)} revoked",
        Table(("revoked",), [(lease_text(lease_id),)]),
    )


@lease.command(name="keep-alive")
@click.argument("lease_id", type=LEASE)
@click.option("--once", is_flag=True, help="Renew the lease once.")
@write_out()
@with_client
def keep_alive(client: coord.Client, form: Format, lease_id: int, once: bool) -> None:
    """Keep renewing LEASE_ID until it ends or you press Ctrl-C.

    The exit code is 1 if the lease does not exist or has ended.

    \b
    Example:
        coord lease keep-alive 3513a202ebaf0c0d
        coord lease keep-alive --once 3513a202ebaf0c0d
    """
    never = threading.Event()
    while True:
        reply = client.keep_alive(lease_id)
        if reply.ttl_ms <= 0:
            raise error_from(ErrorCode.LEASE_NOT_FOUND, lease_text(lease_id))
        _print_renewal(reply, form)
        if once:
            return
        never.wait(reply.ttl_ms / 1000 / _RENEWALS_PER_TTL)


@lease.command(name="ttl")
@click.argument("lease_id", type=LEASE)
@click.option("--keys", is_flag=True, help="Also list the attached keys.")
@write_out()
@with_client
def ttl(client: coord.Client, form: Format, lease_id: int, keys: bool) -> None:
    """Print the remaining time of LEASE_ID.

    \b
    Example:
        coord lease ttl 3513a202ebaf0c0d --keys
    """
    reply = client.time_to_live(lease_id, keys)
    row = (
        lease_text(reply.lease),
        seconds_text(reply.granted_ms),
        seconds_text(reply.remaining_ms) if reply.remaining_ms >= 0 else "expired",
        " ".join(readable(key) for key in reply.keys),
    )
    print_result(
        form,
        lambda: _time_to_live_json(reply),
        lambda: _time_to_live_text(reply, keys),
        Table(("lease", "granted", "remaining", "keys"), [row]),
    )


@lease.command(name="list")
@write_out()
@with_client
def list_leases(client: coord.Client, form: Format) -> None:
    """List all leases, in order of expiry.

    \b
    Example:
        coord lease list
    """
    lease_ids = client.leases().leases
    print_result(
        form,
        {"leases": [{"id": lease_id} for lease_id in lease_ids]},
        "\n".join([f"found {len(lease_ids)} leases", *map(lease_text, lease_ids)]),
        Table(("lease",), ((lease_text(lease_id),) for lease_id in lease_ids)),
    )


def _print_renewal(reply: LeaseKeepAliveReply, form: Format) -> None:
    print_result(
        form,
        {"ID": reply.lease, "TTL": _seconds(reply.ttl_ms), "TTL_ms": reply.ttl_ms},
        f"lease {lease_text(reply.lease)} keepalived with TTL({seconds_text(reply.ttl_ms)})",
    )


def _time_to_live_text(reply: LeaseTimeToLiveReply, keys: bool) -> str:
    name = f"lease {lease_text(reply.lease)}"
    if reply.remaining_ms < 0:
        return f"{name} already expired"
    remaining = seconds_text(reply.remaining_ms)
    text = f"{name} granted with TTL({seconds_text(reply.granted_ms)}s), remaining({remaining}s)"
    if keys:
        text += f", attached keys([{' '.join(readable(key) for key in reply.keys)}])"
    return text


def _time_to_live_json(reply: LeaseTimeToLiveReply) -> dict[str, Any]:
    return {
        "id": reply.lease,
        "ttl": _seconds(reply.remaining_ms) if reply.remaining_ms >= 0 else -1,
        "granted-ttl": _seconds(reply.granted_ms),
        "ttl_ms": reply.remaining_ms,
        "granted-ttl_ms": reply.granted_ms,
        "keys": [bytes_json(key) for key in reply.keys],
    }


def _seconds(time_ms: int) -> int:
    """Return whole seconds, rounded up, as etcd's clients expect."""
    return -(-time_ms // 1000)
