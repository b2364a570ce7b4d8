"""Checks an operation in the caller's transaction, so that a mistake fails there, not in the relay.

The check is a dry run: it runs the operation's own code until that would first write.
"""

import asyncio
from contextlib import suppress

from coord.errors import CoordError, Misuse, Refused
from coord.workers.app.base import AppBase
from coord.workers.app.operations import Operation
from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL, level_of
from coord.workers.jobs.operations.rehearsal import rehearse
from coord.workers.outbox.applying import ACCESS_ERRORS, CLUSTER_ERRORS, applied_rows

CHECK_S = 2.0  # the longest that a call waits to learn whether the cluster would refuse it
# An operation is checked before its row exists. A dry run stores nothing under this ID.
_PLACEHOLDER_ROW_ID = "0" * 32


async def can_relays_read(app: AppBase, operation: Operation) -> bool:
    """Return False if a worker's relay is too old for an operation; True if that is not known."""
    if (level := level_of(operation)) == OLDEST_LEVEL:
        return True
    with suppress(TimeoutError, CoordError):
        async with asyncio.timeout(None if app._is_borrowed else CHECK_S):
            return await (await app.store()).job_space.levels.is_reached(level)
    return True


async def check_operation(app: AppBase, operation: Operation, *, has_row: bool = True) -> Operation:
    """Raise what the cluster would answer to an operation now; return the operation to store.

    If the cluster does not answer in time, or the user may not ask, only the relay checks it. An
    operation that will have no row has no relay either, so any failure is raised.

    Raises:
        Misuse, Refused: as the immediate call would.
    """
    try:
        async with asyncio.timeout(CHECK_S if has_row and not app._is_borrowed else None):
            store = await app.store()
            job_space = store.job_space
            if has_row:  # an older relay would set it aside
                await job_space.levels.require(level_of(operation), operation.title)
            needed_rows = operation.needed_rows
            if len(await applied_rows(store, needed_rows)) < len(needed_rows):
                return operation  # its job or pipeline does not exist yet
            completed = await operation.with_current_facts(job_space)
            await rehearse(
                job_space, lambda read_only: completed.apply(read_only, _PLACEHOLDER_ROW_ID)
            )
            return completed
    except TimeoutError:
        return operation
    except CoordError as error:
        is_about_call = error.code not in ACCESS_ERRORS + CLUSTER_ERRORS
        if not has_row or (isinstance(error, Misuse | Refused) and is_about_call):
            raise
        return operation
