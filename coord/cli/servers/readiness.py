"""Starts the services of a server, and waits until each of them does its work."""

import asyncio
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager

import click

import coord
from coord import aio
from coord.errors import CoordError, NotDone
from coord.protocol.limits import MIB
from coord.server_setup.layout import Machine
from coord.server_setup.plan import BACKUP_UNIT, WORKER_UNIT, Server
from coord.server_setup.services import last_log, state_of, systemctl
from coord.transport.addresses import secured
lazy from coord.backup.cluster_record import declare, wait_until_saved
lazy from coord.workers.jobs.fleet.holds import read_holds
lazy from coord.workers.jobs.keys import Places
lazy from coord.workers.worker_registry import read_live_workers

_MEMBER_MS = 60_000
_BACKUP_MS = 90_000
_BACKUP_MS_PER_MIB = 1000
_LARGE_BACKUP_MIB = 100
_WORKER_S = 60.0


def start(machine: Machine, wanted: Server) -> list[str] | None:
    """Enable and start the services; return those that systemd runs, or None without systemd.

    The starts of the console and the worker end only when these are ready.

    Raises:
        NotDone: one does not start.
    """
    has_systemd = systemctl(machine, "daemon-reload")
    started = []
    for unit in wanted.services:
        with _work_of(machine, unit):
            systemctl(machine, "enable", "--now", unit)
        if has_systemd and state_of(machine, unit) != "inactive":
            started.append(unit)
        elif has_systemd and not unit.endswith(".timer"):  # as for a condition of the operator's
            click.echo(f"coord: warning: systemd has skipped {unit}, so it does not run", err=True)
    return started if has_systemd else None


def wait_until_working(machine: Machine, wanted: Server, started: list[str]) -> None:
    """Wait until the member serves, the backup has saved, and the worker has registered.

    Raises:
        NotDone: one of the started services does not work; they all stay as they are.
    """
    root = str(machine.connection("root"))
    with coord.connect(root, timeout=_MEMBER_MS / 1000) as client:
        with _work_of(machine, wanted.services[0]):
            _list_address(client, wanted)
            client.get("health", endpoint=wanted.client)
        if BACKUP_UNIT in started:
            with _work_of(machine, BACKUP_UNIT):
                _wait_for_backup(machine, client, wanted.name)
    if WORKER_UNIT in started:
        with _work_of(machine, WORKER_UNIT):
            asyncio.run(_wait_for_worker(root, machine.space or wanted.space))
    for unit in started:
        with _work_of(machine, unit):
            if (state := state_of(machine, unit)) != "active":
                raise NotDone(f"its systemd state is {state}")


@contextmanager
def _work_of(machine: Machine, unit: str) -> Iterator[None]:
    try:
        yield
    except CoordError as error:
        click.echo(last_log(machine, unit), err=True, nl=False)
        raise NotDone(
            f"{unit} does not work: {error}. See journalctl -u {unit}, fix the cause, and repeat "
            "`coord server set-up` without --from"
        ) from error


def _list_address(client: coord.Client, wanted: Server) -> None:
    """Let the cluster know the member at the address of its settings."""
    for member in client.members().members:
        if member.name == wanted.name and secured(member.peer) != wanted.peer:
            client.move_member(wanted.name, wanted.peer)


def _wait_for_backup(machine: Machine, client: coord.Client, member: str) -> None:
    if place := machine.backup_place:
        declare(client, place, member=member)
        # A follower reports nothing until it has saved a whole snapshot, unless it fails.
        size_mib = client.status().disk_used_bytes // MIB
        if size_mib >= _LARGE_BACKUP_MIB:
            click.echo(f"coord: waiting for the backup of {size_mib:,} MiB", err=True)
        timeout_ms = _BACKUP_MS + size_mib * _BACKUP_MS_PER_MIB
        wait_until_saved(client, place, member=member, timeout_ms=timeout_ms)


async def _wait_for_worker(root: str, space: str) -> None:
    places = Places(os.fsencode(space))
    try:
        async with (
            asyncio.timeout(_WORKER_S),
            aio.connect(root, timeout=_MEMBER_MS / 1000) as client,
            client.watch(places.workers, prefix=True) as watch,
        ):
            if await read_holds(client, places):
                return  # a worker registers only once the jobs are released
            # By host, because restored data may still list the workers of another machine.
            while all(
                worker.host != socket.gethostname()
                for worker in await read_live_workers(client, places)
            ):
                await anext(watch)
    except TimeoutError:
        raise NotDone(
            f"no worker has joined the job space {space} within {_WORKER_S:.0f} s; is that the "
            "space of your App?"
        ) from None
