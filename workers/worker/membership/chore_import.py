"""Imports `chores`, which is a fifth of a worker's code, and which no job needs."""

import asyncio
from functools import cache
from types import ModuleType

from coord.process.quick_imports import import_quickly

HEAD_START_S = 0.2  # for the first jobs, with which the import would compete for the CPU


@cache
def import_chores() -> ModuleType:
    """Import the module immediately. This blocks, so the caller must not hold a lease."""
    return import_quickly("coord.workers.worker.membership.chores")


async def imported_chores() -> ModuleType:
    """Return the module. If necessary, a thread imports it while leases are being renewed."""
    if not import_chores.cache_info().currsize:
        await asyncio.sleep(HEAD_START_S)
        await asyncio.to_thread(import_chores)
    return import_chores()
