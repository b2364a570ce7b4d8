"""Stores the schedules, gates and limits of the application, when the worker asks for that."""

import asyncio
import contextvars
from functools import partial

from attrs import evolve

from coord.client.concurrency.greenlets import compute_aside
from coord.errors import CoordError, ErrorCode, MaybeDone, Unavailable
from coord.workers.app.app import App
from coord.workers.child.channel import Channel
from coord.workers.child_protocol import (
    DeclarationChange,
    DeclarationReport,
    StoreDeclarations,
    StoreResult,
    sendable,
)
from coord.workers.jobs.keys import Places
lazy from coord import aio
lazy from coord.workers.codecs.sealing import make_sealer
lazy from coord.workers.declarations.store import ManifestStore
lazy from coord.workers.functions.catalog import Catalog
lazy from coord.workers.jobs.fleet.format_level import writing_for_worker
lazy from coord.workers.jobs.store import JobStore
lazy from coord.workers.reconcile.reconciler import conflict_text


class DeclarationWriter:
    """Answers `StoreDeclarations` on a new thread, so that the child keeps reading its channel."""

    def __init__(self, app: App, channel: Channel) -> None:
        self._app = app
        self._channel = channel
        self._import_context = contextvars.copy_context()  # enqueue hooks may read it

    def start(self, request: StoreDeclarations) -> None:
        """Begin to store the declarations; the answer is a `DeclarationReport`."""
        answer = partial(self._import_context.copy().run, self._answer, request)
        try:
            compute_aside(answer, "declarations")
        except RuntimeError as error:  # the system has no more threads
            self._channel.send(_report_crash(error))

    def _answer(self, request: StoreDeclarations) -> None:
        try:
            # Unlike uvloop, this loop lets the greenlets of gevent run while it waits.
            with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
                report = runner.run(self._connect_and_store(request))
        except BaseException as error:  # noqa: BLE001 - hooks and codecs may raise anything
            report = _report_crash(error)
        self._channel.send(report)

    async def _connect_and_store(self, request: StoreDeclarations) -> DeclarationReport:
        """Use the worker's cluster, login and space, which may differ from the application's."""
        connection = request.connection
        async with aio.connect(
            connection.endpoints, use_reserve=True, **connection.access
        ) as client:
            store = JobStore(client, Places(request.space), seal=make_sealer(self._app.codecs))
            async with store.activity.acting("command"):
                return await store_release(
                    self._app, store, request.digest, request.worker, request.format_level
                )


async def store_release(
    app: App, store: JobStore, digest: str, worker: str, format_level: int
) -> DeclarationReport:
    """Store the declarations of an application, unless another release is in the way.

    `digest` is the one that `worker` has announced, and `format_level` is that worker's level.
    A `CoordError` is reported, not raised.
    """
    manifests = ManifestStore(store, Catalog(app))
    release = evolve(app._release_in(store.client, store.places), digest=digest)
    try:
        async with release.locked():
            if not await release.has_work():  # another application may have been first
                return DeclarationReport(StoreResult.STORED)
            if await release.obstacle(worker):
                return DeclarationReport(StoreResult.HELD_UP)
            with writing_for_worker(format_level):
                changes = await manifests.apply(release.source, await app._definitions(manifests))
            await release.note_stored()
    except CoordError as error:
        return DeclarationReport(_result_of(error), error=sendable(str(error)))
    reported_changes = []
    for change in changes:
        conflict = conflict_text(change) if change.drift.conflicts else ""
        if conflict or change.action != "keep":
            reported_changes.append(
                DeclarationChange(change.kind, change.name, change.action, conflict)
            )
    return DeclarationReport(StoreResult.STORED, tuple(reported_changes))


def _result_of(error: CoordError) -> StoreResult:
    if error.code is ErrorCode.NO_SPACE:
        return StoreResult.HELD_UP
    if isinstance(error, MaybeDone | Unavailable):
        return StoreResult.UNANSWERED
    return StoreResult.REFUSED


def _report_crash(error: BaseException) -> DeclarationReport:
    return DeclarationReport(StoreResult.CRASHED, error=type(error).__name__)
