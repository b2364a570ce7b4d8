"""Tells operators which version a view uses, and why it is behind. A failure stops no view."""

import asyncio
import logging
import secrets
import shlex
from collections.abc import Awaitable, Callable
from functools import partial
from typing import cast

import msgspec

from coord.client.client import Client
from coord.client.concurrency.tasks import first_of
from coord.client.retrying import OUTAGE, until_answered
from coord.errors import ErrorCode, Refused
from coord.recipes.builds.server_keys import has_exited, last_report_key, machine_prefix
from coord.recipes.builds.status import BEHIND, SERVERS, Server
from coord.recipes.builds.versions import Versions
from coord.recipes.errors import SessionLost
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.presence import Presence

REFUSED_PAUSE_S = 60.0
LAST_REPORT_TTL_MS = 36 * 3_600_000  # renewed after a third, so at least a day remains
_REFUSED = (
    "coord doctor cannot see which version of a build this process uses: %s; "
    "as root, run coord role grant ROLE readwrite --prefix %s"
)
Until = Callable[[Callable[[], bool]], Awaitable[None]]

log = logging.getLogger("coord")


async def report_server(versions: Versions, describe: Callable[[], Server], until: Until) -> None:
    """Keep the keys of a view up to date until cancelled. `until` waits for changes of the view."""
    client = cast("SessionStore", versions.client)
    view_id = secrets.token_hex(8).encode()
    prefix = versions.prefix
    denied: set[bytes] = set()

    async def report_version(key: bytes, ttl_ms: int) -> None:
        def has_changed() -> bool:
            return describe() != reported

        reported = describe()
        value = msgspec.json.encode(reported)
        async with Presence(client, key, value, ttl=ttl_ms / 1000) as presence:
            while True:
                await until(has_changed)
                reported = describe()
                if not await presence.update(msgspec.json.encode(reported)):
                    return  # the outcome is unknown, so the key is written again

    async def report_problem(key: bytes) -> None:
        """Write the key that roles from before 0.8.0 permit."""
        await until(lambda: versions.is_listed and bool(describe().problem))
        server = describe()
        await versions.enlist()
        async with Presence(client, key, f"{server.name} ({server.problem})"):
            await until(lambda: describe().problem != server.problem)

    async def forget_exited() -> None:
        """Delete the last reports of killed processes, at the start and with each new version."""
        version = describe().version
        await _revoke_exited(cast("Client", client), prefix)
        await until(lambda: describe().version != version)

    async def keep(report: Callable[[], Awaitable[None]], folder: bytes) -> None:
        while True:
            try:
                await until_answered(report, on=(*OUTAGE, SessionLost))
            except Refused as error:
                if folder not in denied:
                    name = (prefix + folder).decode(errors="backslashreplace")
                    log.warning(_REFUSED, error, shlex.quote(name))
                denied.add(folder)
                await asyncio.sleep(REFUSED_PAUSE_S)

    last_key = last_report_key(prefix, view_id)
    await first_of(
        keep(partial(report_version, prefix + SERVERS + view_id, versions.report_ttl_ms), SERVERS),
        keep(partial(report_version, last_key, LAST_REPORT_TTL_MS), SERVERS),
        keep(forget_exited, SERVERS),
        keep(partial(report_problem, prefix + BEHIND + view_id), BEHIND),
    )


async def _revoke_exited(client: Client, prefix: bytes) -> None:
    """Revoke the leases, since a process pool can leave thousands of them within their lifetime."""
    for kv in (await client.get(machine_prefix(prefix), prefix=True)).kvs:
        if kv.lease and has_exited(kv.key):
            try:
                await client.revoke(kv.lease)
            except Refused as error:
                if error.code is not ErrorCode.LEASE_NOT_FOUND:  # another view was faster
                    raise
