"""Runs the relays of a worker on its own threads, from the description that a child has given.

The worker loads the database's driver, but no code of the application. The relays have their own
connection to the cluster, and their own event loop, so they do not delay the lease.
"""

import asyncio
import logging
import os
import threading
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Any

from coord import aio
from coord.client.config.connection import Connection
from coord.errors import Misuse
from coord.process.event_log import EventLog
from coord.workers.app.app import App
from coord.workers.child.relay_description import hash_driver_environment
from coord.workers.child_protocol import PlainDatabase, PlainOutbox, RelayDescription
from coord.workers.jobs.keys import Places
from coord.workers.outbox.connection import TIMEOUT_S
from coord.workers.outbox.database_urls import needs_framework
from coord.workers.outbox.outbox import Outbox, report_name
from coord.workers.outbox.plain_databases import database_from
from coord.workers.outbox.relay import Relay
from coord.workers.outbox.rows import TABLE, Table

CHECK_S = 1.0
END_S = 1.0  # a relay that takes longer is left behind, which receipts make safe

log = EventLog("workers")


class _DescribedApp(App):
    """Checks rows as the application would. None of its functions has keys that need a check."""

    def __init__(self, described: RelayDescription, connection: Connection, places: Places) -> None:
        queues = described.queues
        is_strict = described.has_declared_queues
        super().__init__(
            space=places.space,
            connect=partial(
                aio.connect, connection.endpoints, read_from="leader", **connection.access
            ),
            strict=is_strict,
            bind_queues=dict.fromkeys(described.functions, queues or ()) if is_strict else None,
            outbox_queues=None if is_strict else queues,
        )
        self._function_names = frozenset(described.functions)

    def _find(self, name: str) -> Any:
        return name in self._function_names or None


class _ToWorkerLog(logging.Handler):
    """Writes the messages of relays in the worker's format."""

    def emit(self, record: logging.LogRecord) -> None:
        log.log(record.levelno, record.getMessage())


_handler = _ToWorkerLog()


class RelayThreads:
    """The relays of some outboxes, which start immediately.

    Attributes:
        ended: done once they have stopped. Its result is False if they could not be set up here.
    """

    def __init__(
        self,
        described: RelayDescription,
        outboxes: Sequence[PlainOutbox],
        connection: Connection,
        places: Places,
    ) -> None:
        relay_log = logging.getLogger("coord.workers")
        relay_log.addHandler(_handler)
        relay_log.propagate = False
        relay_log.disabled = False
        self._described = described
        self._outboxes = outboxes
        self._create_app = partial(_DescribedApp, described, connection, places)
        self._stopping = threading.Event()
        self._ended = Future[bool]()
        self.ended = asyncio.wrap_future(self._ended)
        # Not in the loop's executor, for which the worker's exit would wait without limit.
        threading.Thread(target=self._run, name="outbox relays", daemon=True).start()

    def request_stop(self) -> None:
        """Let the relays end after their current batches."""
        self._stopping.set()

    async def stop(self) -> None:
        """Like `request_stop`, and then wait for at most END_S."""
        self.request_stop()
        await asyncio.wait([self.ended], timeout=END_S)

    def _run(self) -> None:
        try:
            self._ended.set_result(self._relay())
        except Exception as error:  # noqa: BLE001 - the worker logs it, and starts them again
            self._ended.set_exception(error)

    def _relay(self) -> bool:
        """Run until they are stopped or one has crashed; return False if they cannot run here."""
        try:
            if self._described.environment != hash_driver_environment():
                return False
            app = self._create_app()
            relays = [_create_relay(app, outbox) for outbox in self._outboxes]
        except Exception as error:  # noqa: BLE001 - the process has the driver, or reports why not
            log.debug("the relay needs its own process", cause=type(error).__name__)
            return False
        with closing(app), ExitStack() as running:
            for relay in relays:
                running.enter_context(relay)
            while not self._stopping.wait(CHECK_S):
                if not all(relay._running and relay._running.is_alive() for relay in relays):
                    raise RuntimeError("its thread has ended")
        return True


def describe_given_outbox(url: str, table: str | None) -> PlainOutbox | None:
    """Describe the outbox of `--relay`; None if the application may affect its connection."""
    with suppress(Misuse, ValueError):  # the process reports what is invalid
        if not needs_framework(url):
            name = table or TABLE
            return PlainOutbox(name, report_name(Table(name), url), PlainDatabase(url=url))
    return None


def _create_relay(app: App, outbox: PlainOutbox) -> Relay:
    timeout_s = float(os.environ.get("COORD_OUTBOX_TIMEOUT") or TIMEOUT_S)
    relay = Relay(Outbox(app, outbox.table), database_from(outbox.database), timeout=timeout_s)
    relay._name = outbox.name  # a connect function has no name
    return relay
