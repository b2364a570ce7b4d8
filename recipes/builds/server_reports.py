"""Tells operators which version a view uses, and why it is behind. A failure stops no view."""

import asyncio
import logging
import secrets
import shlex
from collections.abc import Awaitable, Callable
from functools import partial
from typing import cast

import msgspec

from coord.client.concurrency.tasks import first_of
from coord.client.retrying import OUTAGE, until_answered
from coord.errors import Refused
from coord.recipes.builds.status import BEHIND, SERVERS, Server
from coord.recipes.builds.versions import Versions
from coord.recipes.errors import SessionLost
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.presence import Presence

REFUSED_PAUSE_S = 60.0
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

    async def report_version(key: bytes) -> None:
        def has_changed() -> bool:
            return describe() != reported

        reported = describe()
        value = msgspec.json.encode(reported)
        async with Presence(client, key, value, ttl_ms=versions.report_ttl_ms) as presence:
            while True:
                await until(has_changed)
                reported = describe()
                if not await presence.update(msgspec.json.encode(reported)):
                    return  # the outcome is unknown, so the key is written again

    async def report_problem(key: bytes) -> None:
        """Write the key that the doctor of 0.7.0 reads, and that older roles permit."""
        await until(lambda: versions.is_listed and bool(describe().problem))
        server = describe()
        await versions.enlist()
        async with Presence(client, key, f"{server.name} ({server.problem})"):
            await until(lambda: describe().problem != server.problem)

    await first_of(
        _keep(report_version, versions.prefix + SERVERS, view_id),
        _keep(report_problem, versions.prefix + BEHIND, view_id),
    )


async def _keep(report: Callable[[bytes], Awaitable[None]], prefix: bytes, view_id: bytes) -> None:
    has_warned = False
    while True:
        try:
            await until_answered(partial(report, prefix + view_id), on=(*OUTAGE, SessionLost))
        except Refused as error:
            if not has_warned:
                log.warning(_REFUSED, error, shlex.quote(prefix.decode(errors="backslashreplace")))
            has_warned = True
            await asyncio.sleep(REFUSED_PAUSE_S)
