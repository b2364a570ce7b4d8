"""Enqueues a call, or applies another operation, from memory when a transaction commits."""

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Any

from django.core import mail
from django.core.signals import request_finished
from django.db import connections, transaction

from coord.client.concurrency.tasks import unless
from coord.client.retrying import until_answered
from coord.django.rollbacks import unless_undone
from coord.errors import CoordError, Refused
from coord.workers.app.app import App
from coord.workers.app.job_lookup import resolve_id
from coord.workers.functions.call import Call, Sending
from coord.workers.functions.context import refuse_in_body
from coord.workers.jobs.admission.quota_guard import accepted_work
from coord.workers.jobs.calls.checks import check_job
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.job import DAY_MS, JobId
from coord.workers.jobs.operations.ids import is_row_id, wait_for_row_job
from coord.workers.outbox.applying import applied_rows, apply_operation
from coord.workers.outbox.outbox import RELAY_WAIT_MS
from coord.workers.outbox.receipts import enqueue_rows, lookup_ms
from coord.workers.outbox.restrictions import check_and_encode_row
from coord.workers.outbox.rows import OperationRow, Row, is_applied
from coord.workers.outbox.transactions import transaction_of
lazy from coord.workers.app.operations import Operation, SignalJob

_LATEST_US = 1 << 62  # what has just been committed gives way to no row of an outbox

log = logging.getLogger("coord.django")


def open_transaction(aliases: Sequence[str], *, skip_tests: bool = False) -> str | None:
    """Return the first of some databases that is within `atomic`, perhaps not that of a test."""
    for alias in aliases:
        blocks = connections[alias].atomic_blocks
        if any(not (skip_tests and block._from_testcase) for block in blocks):
            return alias
    return None


def find_other_transaction(aliases: Sequence[str]) -> str | None:
    """Return a database that is within `atomic`, if none of `aliases` is; ignore a test's block."""
    if not aliases or open_transaction(aliases, skip_tests=True):
        return None
    connected = [connection.alias for connection in connections.all(initialized_only=True)]
    return open_transaction(connected, skip_tests=True)


def write_row_at_commit(
    app: App, call: Call[Any], row_id: str, using: str, write: Callable[[], object]
) -> None:
    """Call `write`, which adds a call to the outbox, after a database without one has committed.

    Raises:
        Misuse: the outbox would refuse the call.
    """
    refuse_in_body("this transaction")
    (new,) = app._new_jobs([call])
    check_and_encode_row(app, row_id, new)
    transaction_of(connections[using]).note_job(app.places.space, row_id, new)
    on_commit(app, write, using)


def is_forbidden(alias: str) -> bool:
    """Whether a test may not use a database, as a `SimpleTestCase` or one without `django_db`."""
    if not hasattr(mail, "outbox"):  # which Django's test environment sets
        return False
    try:
        connections[alias].cursor().close()
    except AssertionError, RuntimeError:  # of Django, and of pytest-django
        return True
    return False


def on_commit(app: App, work: Callable[[], object], using: str, *, robust: bool = False) -> None:
    """Like `transaction.on_commit`, unless undone; in the kit, the end of a request commits."""
    # In the kit once, although the test may run the callbacks too.
    work = unless_undone(cache(work) if app._is_borrowed else work, using)
    if app._is_borrowed:
        vars(work)["coord_app"] = app
        request_finished.connect(_commit_request)
    transaction.on_commit(work, using, robust=robust)


def _commit_request(**_: object) -> None:
    """Run our callbacks that only the transaction of a test holds back."""
    for connection in connections.all(initialized_only=True):
        if open_transaction([connection.alias], skip_tests=True) is None:
            for work in [hook[1] for hook in connection.run_on_commit]:
                if isinstance(app := getattr(work, "coord_app", None), App) and app._is_borrowed:
                    work()


def enqueue_at_commit(
    app: App, call: Call[Any], row_id: str, using: str, *, waits_for_cluster: bool = False
) -> None:
    """Enqueue a call after the commit, with a receipt by which `row_id` leads to its job.

    During an outage the commit raises and the job is lost, unless it `waits_for_cluster`.
    """
    refuse_in_body("this transaction")
    with Sending([call]).within(app.hooks) as calls:
        (new,) = app._new_jobs(calls)
    check_job(new.job)
    transaction_of(connections[using]).note_job(app.places.space, row_id, new)

    async def enqueue() -> None:
        row = Row(row_id, _LATEST_US, new)
        kept_ms = DAY_MS + lookup_ms(new)
        with accepted_work():
            job_id_or_reason = (await enqueue_rows(await app.store(), [row], kept_ms=kept_ms))[
                row_id
            ]
        if not isinstance(job_id_or_reason, JobId):
            raise Refused(job_id_or_reason)

    def log_outage(error: CoordError) -> None:
        log.warning("job %s is lost if this process ends during the outage: %s", call.name, error)

    # The receipt makes it safe to repeat.
    work = partial(until_answered, enqueue, log_outage) if waits_for_cluster else enqueue
    on_commit(app, lambda: app.wait(work()), using)


def apply_at_commit(
    app: App, operation: Operation, row_id: str, using: str, find_earlier_row: Callable[[], str]
) -> None:
    """Apply an operation after the commit, waiting for the cluster if it has failed meanwhile.

    `find_earlier_row` returns the ID of a row of the outbox that must take effect first, or "".
    A refusal is logged. Raising it would keep Django from running the remaining callbacks.
    """
    row = OperationRow(row_id, _LATEST_US, operation)

    async def apply(earlier_id: str) -> None:
        if earlier_id and not await wait_for_relay(app, earlier_id):
            log.warning(
                "%s no longer waits for the outbox row %s of its transaction; see `coord outbox "
                "status`",
                operation.title,
                earlier_id,
            )
        if isinstance(operation, SignalJob) and is_row_id(operation.job):
            with suppress(UnknownJob):  # this only gives the relay time; the refusal follows
                await resolve_id(app, operation.job, needs_job=True)
        with accepted_work():
            outcome = await apply_operation(await app.store(), row, DAY_MS)
        if not is_applied(outcome):
            log.error("after the commit, %s", outcome)

    def log_outage(error: CoordError) -> None:
        log.warning("%s is lost if this process ends during the outage: %s", operation.title, error)

    def committed() -> None:
        # The test kit relays rows before it runs anything, and must not run jobs at a commit.
        earlier_id = "" if app._is_borrowed else find_earlier_row()
        app.wait(until_answered(partial(apply, earlier_id), log_outage))

    on_commit(app, committed, using)


async def wait_for_relay(app: App, row_id: str) -> bool:
    """Wait until a row has been applied; return False after RELAY_WAIT_MS."""
    store = await app.store()
    if await applied_rows(store, [row_id]):  # this raises during an outage, which must not count
        return True
    timer = store.job_space.timer
    deadline = timer.until(timer.now_unix_ms() + RELAY_WAIT_MS)
    return await unless(deadline, wait_for_row_job(store.job_space, row_id), None) is not None
