"""`coord service`: register and list service instances."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Any

import click
import msgspec

from coord.cli.arguments import SECONDS
from coord.cli.output import Format, Table, print_result, print_table, write_out
from coord.cli.recipes.connection import with_aio_client
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.registry import PREFIX, WEIGHT_MAX, Instance, Registry


@click.group(name="service")
def service() -> None:
    """Register, list and follow running service instances.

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
@_prefixed
@write_out()
@with_aio_client
async def list_(client: SessionStore, form: Format, name: str | None, prefix: str) -> None:
    """List running service instances.

    Shows the instances of NAME, or of all services, sorted by address.

    \b
    Example:
        coord service list
        coord service list search -w json
    """
    registry = Registry(client, prefix)
    services = {name: await registry.lookup(name)} if name else await registry.services()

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
