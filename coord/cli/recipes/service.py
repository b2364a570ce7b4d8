"""`coord service`: register, list and drain service instances."""

import asyncio
from collections.abc import Sequence
from functools import partial
from itertools import groupby
from typing import Any

import click
import msgspec

from coord.cli.arguments import SECONDS
from coord.cli.confirmation import YES, confirm
from coord.cli.output import Format, Table, print_result, print_table, write_out
from coord.cli.recipes.connection import with_aio_client
from coord.cli.recipes.recording import recorded_actions
from coord.client.ops import key_bytes
from coord.durations import span_text
from coord.recipes.errors import LastInstance
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.parts.timer import WallTimer
from coord.recipes.registry import PREFIX, WEIGHT_MAX, Instance, Registry
from coord.recipes.services.records import Drain, InstanceStatus, usable


@click.group(name="service")
def service() -> None:
    """Register, list, follow and drain running service instances.

    An instance is the key services/NAME/ADDRESS under a lease; see coord.recipes.registry.

    \b
    Example:
        coord service register search 10.0.0.7:80 &
        coord service list search
        coord service follow search
    """


def _prefixed(command: Any) -> Any:
    return click.option(
        "--prefix", default=PREFIX, show_default=True, help="Key prefix of services."
    )(command)


@service.command(name="register")
@click.argument("name")
@click.argument("address")
@click.option(
    "--ttl",
    "ttl_ms",
    type=SECONDS,
    default="10",
    show_default=True,
    help="Lease time in seconds. If this process dies, the instance is removed after this time.",
)
@click.option(
    "--weight",
    type=click.IntRange(1, WEIGHT_MAX),
    default=1,
    show_default=True,
    help="Relative share of the load.",
)
@click.option(
    "--meta", multiple=True, metavar="KEY=VALUE", help="Metadata for the instance. May be repeated."
)
@_prefixed
@write_out()
@with_aio_client
async def register(
    client: SessionStore,
    form: Format,
    name: str,
    address: str,
    ttl_ms: int,
    weight: int,
    meta: Sequence[str],
    prefix: str,
) -> None:
    """Register ADDRESS as an instance of NAME until Ctrl-C.

    ADDRESS is a HOST:PORT that clients can reach. The instance is removed immediately when this
    process stops cleanly, or after the lease time if it is killed. If the lease is lost, the
    instance registers again.

    \b
    Example:
        coord service register search 10.0.0.7:80
        coord service register search 10.0.0.7:80 --ttl 3 --weight 2 --meta zone=north
    """
    instance = Instance(address, weight, _metadata(meta))
    async with Registry(client, prefix).register(name, instance, ttl=ttl_ms / 1000) as presence:
        print_result(
            form,
            lambda: {"service": name, "lease": presence.lease, **_builtins(instance)},
            f"{name} is registered at {address}",
            lambda: _print_instances([instance]),
        )
        await asyncio.get_running_loop().create_future()  # until a signal cancels us


@service.command(name="list")
@click.argument("name", required=False)
@click.option(
    "--all", "shows_all", is_flag=True, help="Show the state of every instance, also drained ones."
)
@_prefixed
@write_out()
@with_aio_client
async def list_(
    client: SessionStore, form: Format, name: str | None, shows_all: bool, prefix: str
) -> None:
    """List running service instances.

    Shows the instances of NAME, or of all services, that get calls, sorted by address.

    \b
    Example:
        coord service list
        coord service list search --all
        coord service list search -w json
    """
    statuses = await Registry(client, prefix).statuses(name or None)
    if shows_all:
        _print_statuses(form, statuses)
        return
    services: dict[str, tuple[Instance, ...]] = {name: ()} if name else {}
    for service_name, group in groupby(statuses, lambda status: status.service):
        services[service_name] = usable(group)
    if count := sum(status.state != "healthy" for status in statuses):
        click.echo(f"coord: {count} drained or unhealthy; --all shows which", err=True)

    def print_text() -> None:
        for service_name, instances in services.items():
            for instance in instances:
                click.echo(instance.address if name else f"{service_name} {instance.address}")

    print_result(
        form,
        lambda: {
            service_name: [_builtins(i) for i in services[service_name]]
            for service_name in services
        },
        print_text,
        Table(
            ("service", "address", "weight", "metadata"),
            (
                (service_name, i.address, i.weight, _meta_text(i))
                for service_name in services
                for i in services[service_name]
            ),
        ),
    )


@service.command(name="follow")
@click.argument("name")
@_prefixed
@write_out()
@with_aio_client
async def follow(client: SessionStore, form: Format, name: str, prefix: str) -> None:
    """Follow the running instances of NAME.

    Prints the instances now and after each change, until Ctrl-C.

    Each list is one line of addresses.

    \b
    Example:
        coord service follow search
        coord service follow search -w json
    """
    async with Registry(client, prefix).follow(name) as instances:
        live = instances.living
        while True:
            print_result(
                form,
                {"revision": instances.revision, "instances": list(map(_builtins, live))},
                " ".join(instance.address for instance in live) or "nobody",
                partial(_print_instances, live),
            )
            live = await instances.change()


@service.command(name="drain")
@click.argument("name")
@click.argument("address")
@click.option(
    "--for", "duration_ms", type=SECONDS, help="Time until the drain expires. Default: 1h."
)
@click.option("--permanent", is_flag=True, help="Keep the drain until `coord service undrain`.")
@click.option("--reason", default="", help="Reason to record with your name.")
@YES
@_prefixed
@write_out()
@with_aio_client
async def drain(
    client: SessionStore,
    form: Format,
    name: str,
    address: str,
    duration_ms: int | None,
    permanent: bool,
    reason: str,
    yes: bool,
    prefix: str,
) -> None:
    """Stop new calls to the instance of NAME at ADDRESS.

    The instance keeps running, and stays drained if it restarts. Draining the last usable instance
    needs confirmation.

    \b
    Example:
        coord service drain search 10.0.0.7:80 --for 30m --reason "kernel update"
        coord service drain search 10.0.0.7:80 --permanent
    """
    if permanent and duration_ms is not None:
        raise click.UsageError("--for and --permanent cannot be used together")
    async with recorded_actions(client) as actions:
        add_drain = partial(
            actions.drain,
            key_bytes(prefix),
            name,
            address,
            duration_s=None if duration_ms is None else duration_ms / 1000,
            permanent=permanent,
            reason=reason,
        )
        try:
            added = await add_drain(force=False)
        except LastInstance:
            confirm(f"drain the last usable instance of {name}, so that callers find none", yes)
            added = await add_drain(force=True)
    print_result(
        form,
        {"service": name, "address": address, **msgspec.to_builtins(added)},
        f"{address} of {name} is drained; {_expiry_text(added)}",
    )


@service.command(name="undrain")
@click.argument("name")
@click.argument("address")
@_prefixed
@write_out()
@with_aio_client
async def undrain(client: SessionStore, form: Format, name: str, address: str, prefix: str) -> None:
    """Let the drained instance of NAME at ADDRESS get calls again.

    \b
    Example:
        coord service undrain search 10.0.0.7:80
    """
    async with recorded_actions(client) as actions:
        was_drained = await actions.undrain(key_bytes(prefix), name, address)
    print_result(
        form,
        {"service": name, "address": address, "was_drained": was_drained},
        f"{address} of {name} {'is no longer' if was_drained else 'was not'} drained",
    )


def _print_statuses(form: Format, statuses: Sequence[InstanceStatus]) -> None:
    header = ("service", "address", "state", "details")
    rows = [
        (status.service, status.instance.address, status.state, _details_text(status))
        for status in statuses
    ]
    print_result(
        form,
        lambda: [{"state": status.state, **msgspec.to_builtins(status)} for status in statuses],
        partial(print_table, header, rows),
        Table(header, rows),
    )


def _details_text(status: InstanceStatus) -> str:
    now_unix_ms = WallTimer().now_unix_ms()
    details = []
    if (drain := status.drain) is not None:
        reason = f" ({drain.reason})" if drain.reason else ""
        age = span_text(now_unix_ms - drain.since_unix_ms)
        details += [f"drained {age} ago by {drain.by}{reason}", _expiry_text(drain)]
    if (unhealthy := status.unhealthy) is not None:
        age = span_text(now_unix_ms - unhealthy.since_unix_ms)
        details.append(f"unhealthy for {age}: {unhealthy.reason}")
    return "; ".join(details)


def _expiry_text(drain: Drain) -> str:
    if drain.until_unix_ms is None:
        return "the drain is permanent"
    left_ms = round(drain.until_unix_ms - WallTimer().now_unix_ms(), -3)
    return f"the drain expires in {span_text(left_ms)}"


def _metadata(pairs: Sequence[str]) -> dict[str, str]:
    metadata = {}
    for pair in pairs:
        key, is_there, value = pair.partition("=")
        if not key or not is_there:
            raise click.BadParameter(f"{pair!r} is not KEY=VALUE", param_hint="--meta")
        metadata[key] = value
    return metadata


def _print_instances(instances: Sequence[Instance]) -> None:
    rows = [(instance.address, instance.weight, _meta_text(instance)) for instance in instances]
    print_table(("address", "weight", "metadata"), rows)


def _meta_text(instance: Instance) -> str:
    return " ".join(f"{key}={value}" for key, value in sorted(instance.metadata.items()))


def _builtins(instance: Instance) -> dict[str, Any]:
    built: dict[str, Any] = msgspec.to_builtins(instance)
    return built
