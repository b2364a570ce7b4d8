"""Enqueues the calls of job functions with the open transaction, and gives each a handle."""

import asyncio
import uuid
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from django.db import connections, transaction

from coord.aliases import Duration, to_seconds
from coord.django.commits import enqueue_at_commit, is_forbidden, open_transaction
from coord.django.shortcut import take_shortcut
from coord.errors import Misuse
from coord.workers.app.app import App
from coord.workers.app.job_lookup import resolve_id
from coord.workers.functions.call import Call
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.jobs.calls.new_job import WhenTaken
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.errors import NotRelayed
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.store import JobStore
from coord.workers.outbox.outbox import Outbox


def choose_database(mode: str, aliases: Sequence[str], calls: Sequence[Call[Any]]) -> str | None:
    """Return the database with which calls are enqueued; None to enqueue them immediately."""
    if mode == "immediate":
        return None
    using = open_transaction(aliases, skip_tests=True)
    if using is not None or mode != "outbox":
        return using
    if manual := next(filter(_is_committed_manually, aliases), None):
        return manual
    # Such a call must not overtake the rows of earlier transactions.
    follows_rows = any(has_order(call.options) or _replaces_jobs(call.options) for call in calls)
    return aliases[0] if follows_rows and not is_forbidden(aliases[0]) else None


def defer[R](
    app: App, call: Call[R], mode: str, using: str, *, waits_for_cluster: bool = False
) -> AsyncJobHandle[R]:
    """Enqueue a call when the transaction of a database commits, and return its handle."""
    handle = DeferredHandle(app, call, uuid.uuid4().hex)
    if mode == "outbox":
        Outbox(app).add(connections[using], call, row_id=handle.id)
        if _is_committed_manually(using):  # Django has no hook for that commit
            return handle
        take_shortcut(app, handle.id, using, is_ordered=has_order(call.options), then=handle.adopt)
    else:
        enqueue_at_commit(app, call, handle.id, using, waits_for_cluster=waits_for_cluster)
    if open_transaction([using], skip_tests=True):
        handle.follow(using)
    return handle


def has_order(options: JobOptions) -> bool:
    """Tell whether a job has an order key, so that only the relay may enqueue its row."""
    return options.order is not None or options.latest_wins


def _replaces_jobs(options: JobOptions) -> bool:
    replacing = (WhenTaken.REPLACE, WhenTaken.DEBOUNCE)
    return options.unique is not None and options.unique.policy in replacing


def _is_committed_manually(alias: str) -> bool:
    connection = connections[alias]
    is_connected = connection.connection is not None
    autocommit = connection.autocommit if is_connected else connection.settings_dict["AUTOCOMMIT"]
    return not (autocommit or connection.in_atomic_block)


class DeferredHandle[R](AsyncJobHandle[R]):
    """The handle of a job that may not exist yet. Its `id` is a row's until the job is found."""

    _transaction: tuple[Any, object, object] | None = None
    """The connection, its outermost block, and a callback that a commit or rollback removes."""

    def __init__(self, app: App, call: Call[R], row_id: Any) -> None:
        is_kept = call.options.result_ttl_ms != 0 or call.options.unique is not None
        super().__init__(app.store, row_id, call.returns, is_kept=is_kept, codecs=app.codecs)
        self._app = app

    def follow(self, using: str) -> None:
        """Refuse all use of this handle until the open transaction of a database has ended."""

        def marker() -> None: ...

        transaction.on_commit(marker, using)
        self._transaction = connections[using], _outermost_block(connections[using]), marker

    def adopt(self, job_id: JobId | None) -> None:
        """Use the ID of the job, if it exists."""
        self.id = job_id or self.id

    async def wait(self, timeout: Duration | None = None) -> JobOutcome:
        """Wait for the relay, and then for the job; see `AsyncJobHandle.wait`."""
        timeout_s = to_seconds("timeout", timeout)
        limit = asyncio.timeout(timeout_s)
        try:
            async with limit:
                while not _has_job(self):
                    with suppress(NotRelayed):  # each try waits for some seconds
                        await self._get_store()
        except TimeoutError:
            raise TimeoutError(f"job {self.id} still waits in the outbox for a relay") from None
        deadline_s = limit.when()
        now_s = asyncio.get_running_loop().time()
        return await super().wait(None if deadline_s is None else max(deadline_s - now_s, 0))

    async def _get_store(self) -> JobStore:
        if not _has_job(self):
            if self._is_uncommitted:
                raise Misuse(
                    f"job {self.id} is enqueued only when its transaction commits; use its handle "
                    "after the `atomic` block, or in transaction.on_commit"
                )
            self.id = await resolve_id(self._app, self.id, needs_job=True)
        return await super()._get_store()

    @property
    def _is_uncommitted(self) -> bool:
        if self._transaction is None:
            return False
        connection, block, marker = self._transaction
        # Within the transaction of a test, callbacks stay after their block has ended.
        return _outermost_block(connection) is block and any(
            hook[1] is marker for hook in connection.run_on_commit
        )


def _has_job(handle: Any) -> bool:
    return isinstance(handle.id, JobId)


def _outermost_block(connection: Any) -> object:
    return next((block for block in connection.atomic_blocks if not block._from_testcase), None)
