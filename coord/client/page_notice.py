"""Tells the members of a page that uses a member's certificate, so that the doctor can name it.

A console has no user of its own and can write no key, so the notice is part of a greeting.
"""

import asyncio
import contextlib
from typing import NoReturn

import attrs

from coord.client.client import Client
from coord.errors import CoordError
from coord.protocol.frames import PAGE_CHARACTERS_MAX, PAGE_NOTICE_MS


async def keep_telling(client: Client, page: str) -> NoReturn:
    """Repeat the notice to the cluster of `client`, until cancelled."""
    settings = attrs.evolve(client._settings, exposed_page=page[:PAGE_CHARACTERS_MAX])
    while True:
        # Any answer follows a greeting, also a refusal; without one, the next round tries again.
        with contextlib.suppress(CoordError):
            async with Client(settings) as teller:
                await teller.status()
        await asyncio.sleep(PAGE_NOTICE_MS / 1000)
