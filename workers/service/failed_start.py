"""Tells the cluster that a worker could not import its application, for `coord doctor`."""

import asyncio
import hashlib
import os
import socket
import sys
from pathlib import Path

from coord import aio
from coord.client.config.connection import Connection
from coord.client.config.settings import names_cluster
from coord.client.ops import key_bytes
from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.workers.doctor.import_failures import (
    ImportFailure,
    is_used_only_by_others,
    record_import_failure,
)
from coord.workers.jobs.keys import SPACE_DEFAULT, Places
from coord.workers.jobs.store import JobStore
from coord.workers.worker.settings import WorkerSettings

log = EventLog("workers")

TIMEOUT_S = 3


async def report_failed_start(
    connection: Connection, settings: WorkerSettings, space: str | None, cause: str
) -> None:
    """Record the failure, if the cluster is known without the application. Errors are logged."""
    if not names_cluster(connection.endpoints):
        return
    default_space = os.environ.get("COORD_SPACE", "").strip() or SPACE_DEFAULT
    try:
        known_space = space or _read_last_space()
        places = Places(key_bytes(known_space or default_space))
        async with (
            asyncio.timeout(TIMEOUT_S),
            aio.connect(connection.endpoints, **connection.access) as client,
        ):
            job_space = JobStore(client, places).job_space
            # The application may set its own space. A record in this one would then alert the
            # wrong people, and the next successful start would not delete it.
            if not known_space and await is_used_only_by_others(job_space, settings.crew.app):
                return
            failure = ImportFailure(
                app=settings.crew.app,
                queues=tuple(settings.queues),
                host=socket.gethostname(),
                unix_ms=job_space.timer.now_unix_ms(),
                cause=cause.encode(errors="backslashreplace").decode(),
            )
            await record_import_failure(job_space, failure)
    except (CoordError, OSError) as error:
        why = str(error) or "the cluster did not answer"
        log.warning("cannot report the failed start", why=why)


def remember_space(space: bytes) -> None:
    """Save the job space of a systemd service, for a later failed start. Errors are logged."""
    try:
        if (file := _space_file()) and space != (_read_last_space() or SPACE_DEFAULT):
            file.write_bytes(space)
    except OSError as error:
        log.warning("cannot save the job space", why=str(error))


def _read_last_space() -> bytes:
    file = _space_file()
    return file.read_bytes() if file and file.exists() else b""


def _space_file() -> Path | None:
    """Return the file for this command line, because a server's workers share their folder."""
    folder = os.environ.get("STATE_DIRECTORY", "").partition(":")[0]
    digest = hashlib.sha256(os.fsencode("\0".join(sys.argv[1:]))).hexdigest()[:16]
    return Path(folder, f".coord-space-{digest}") if folder else None
