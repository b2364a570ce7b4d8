"""Lets a worker store what its application declares, unless a newer release runs.

Declarations are schedules, gates and limits. `declarations.releases` explains how a release is
announced, and which release is newer. `DeclarationKeeper._follow` decides when to store them.

Storing needs the application's hooks and codecs, so a child process does it. If no child can, the
keeper starts the program `store_declarations`.
"""

import asyncio
import os
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cached_property

import msgspec

from coord.auth.places import STAMP
from coord.client.concurrency.beat import next_beat
from coord.client.config.connection import Connection
from coord.client.retrying import until_answered
from coord.errors import CoordError, ErrorCode, Unavailable
from coord.process.event_log import EventLog
from coord.process.exit_codes import ExitCode
from coord.protocol.requests import SortOrder, SortTarget
from coord.workers.child_protocol import DeclarationReport, Loaded, StoreDeclarations, StoreResult
from coord.workers.declarations.owners import Owner
from coord.workers.declarations.releases import Release
from coord.workers.jobs.fields.stored_fields import NEWEST_LEVEL
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.fleet.functions import KnownFunctions
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.reconcile.kind import all_records
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.worker import Worker
from coord.workers.worker_registry import WorkerEntry
lazy from coord.workers.functions.catalog import Catalog, read_catalog
lazy from coord.workers.schedules.edits.input_checks import check_new_functions
lazy from coord.workers.schedules.store import ScheduleStore

GONE_TTLS = 3  # a newer release counts as gone after so many leases, so that it can restart
LOOK_S = 2.0
LEAVE_S = 1.0
HELD_UP = 75
"""The exit code of the program if another release or a full cluster is in the way."""
_EXIT_CODES = {
    StoreResult.STORED: ExitCode.OK,
    StoreResult.HELD_UP: HELD_UP,
    StoreResult.UNANSWERED: ExitCode.UNAVAILABLE,
    StoreResult.REFUSED: ExitCode.NOT_DONE,
}
_PAST_TENSES = {"add": "added", "change": "changed", "remove": "removed"}

log = EventLog("workers")


class TaggedWorker(Worker):
    """A worker whose tags also name its release, which a reload changes."""

    _imports_chores_first = False  # the command decides that
    release_tags: tuple[str, ...] = ()
    release_warnings: tuple[str, ...] = ()

    @cached_property
    def asked_to_reload(self) -> asyncio.Event:
        """Set by `coord worker reload`."""
        return asyncio.Event()

    def _on_reload(self) -> None:
        self.asked_to_reload.set()

    async def follow_release(self, queues: Iterable[str]) -> None:
        """Also serve `queues`, and publish the functions of a new release."""
        await self._follow_release(queues)

    def serves(self, queue: str) -> bool:
        """Tell whether it takes jobs from a queue, which a reload may have added."""
        return self._settings.serves(queue)

    @property
    def lease(self) -> int:
        """The lease of its last session; a restore of the cluster ends every session."""
        return self._lease

    def entry(self) -> WorkerEntry:
        """See Worker."""
        entry = super().entry()
        tags = entry.tags + self.release_tags
        warnings = entry.warnings + self.release_warnings
        kinds = entry.warning_kinds + ("declarations",) * len(self.release_warnings)
        return msgspec.structs.replace(entry, tags=tags, warnings=warnings, warning_kinds=kinds)


class DeclarationKeeper:
    """Stores the declarations for one worker.

    `options` are the command-line options for `store_declarations`. A child uses `connection` to
    reach the cluster; if it is None, `store_declarations` runs instead. Nothing above
    the worker's `format_level` is stored.
    """

    def __init__(
        self,
        client: JobClient,
        places: Places,
        worker: TaggedWorker,
        pool: ChildPool,
        options: Sequence[str],
        ttl_ms: int,
        connection: Connection | None = None,
        format_level: int = NEWEST_LEVEL,
    ) -> None:
        self._client = client
        self._places = places
        self._worker = worker
        self._pool = pool
        self._options = options
        self._ttl_ms = ttl_ms
        self._connection = connection
        self._format_level = format_level
        self._application = pool.application
        self._lock = asyncio.Lock()
        self._release: Release | None = None
        """The release of the last `_switch_to`; None makes the next step switch again."""
        self._announcement_lease = 0
        self._announced_revision = 0
        """The revision of that announcement; a store with an earlier one has been restored."""
        self._checked_lease = 0
        """The worker's session lease at the last check for a restore."""
        self._held_up_s: float | None = None
        """When another release was last seen in the way; None unless this one waits for that."""
        self._stored_at_failure: tuple[int, int] | None = None
        """The result of `_read_stored_summary` after a failed attempt; otherwise None."""
        self._level = FormatLevel(client, places)
        self._was_reloaded = False
        self._was_level_low = False
        """Whether the last attempt to store began below the newest format level."""
        self._roles_revision = 0
        """The last change to users and roles before that attempt."""

    async def start(self) -> None:
        """Store the declarations, so that no job starts before its gate or limit.

        This waits during an outage.
        """
        if self._pool.application.digest:
            await until_answered(self._step, _log_outage)

    async def run(self, *, follows_reloads: bool) -> None:
        """Keep the declarations stored after reloads, rollbacks and restores, until cancelled.

        `start` skips a release that declares nothing. The first step here handles that release, so
        that the declarations of earlier releases are removed.
        """
        await until_answered(self._step, self._note_outage)
        while True:
            await next_beat(LOOK_S)
            await until_answered(self._notice_restore, self._note_outage)
            is_unstored = (
                self._held_up_s is not None
                or self._stored_at_failure is not None
                or self._was_level_low
            )
            if follows_reloads or self._was_reloaded or self._release is None or is_unstored:
                await until_answered(self._step, self._note_outage)

    async def leave(self) -> None:
        """Withdraw the mark that a worker of this release is starting; otherwise it expires."""
        lease = self._announcement_lease
        self._announcement_lease = 0
        with suppress(CoordError, TimeoutError):
            async with asyncio.timeout(LEAVE_S):
                if lease:
                    await self._client.revoke(lease)

    async def _notice_restore(self) -> None:
        """Start over if the store has forgotten the release, and so what it has declared."""
        if self._release is None or (lease := self._worker.lease) == self._checked_lease:
            return
        if await self._release.announced() < self._announced_revision:
            self._release = None
        self._checked_lease = lease

    async def prepare(self, application: Loaded) -> None:
        """Store the declarations of a new release, before the worker switches to it.

        Raises:
            CoordError: the cluster has not answered. `run` then returns to the running release.
        """
        self._was_reloaded = True
        if not (self._options and application.digest):
            return
        async with self._lock:
            try:
                await self._follow(application)
            except BaseException:
                self._release = None
                raise

    async def _step(self) -> None:
        async with self._lock:
            await self._follow(self._pool.application)

    async def _follow(self, loaded: Loaded) -> None:
        """Store the declarations of the loaded application, if there is a reason to try.

        The reasons are that its release has changed, that the release in its way has been gone for
        long enough, or that an earlier attempt may now get further.
        """
        self._application = loaded
        now_s = asyncio.get_running_loop().time
        application = Owner.here(loaded.functions, loaded.declared_in)
        release = Release(self._client, self._places, loaded.source, loaded.digest, application)
        if release != self._release:
            await self._switch_to(release)
        elif self._held_up_s is not None:
            if await self._obstacle(release):
                self._held_up_s = now_s()
            elif now_s() - self._held_up_s >= GONE_TTLS * self._ttl_ms / 1000:
                await self._store(release)
        elif await self._may_store_more():
            await self._store(release)

    async def _switch_to(self, release: Release) -> None:
        """Announce a release, and make the first attempt to store its declarations."""
        has_work = await release.has_work()  # first, because it refuses another application
        await self.leave()
        self._worker.release_tags = release.tags
        self._held_up_s = None
        self._worker.release_warnings = ()
        self._stored_at_failure = None
        try:
            self._announcement_lease = await release.announce()
        except Unavailable as error:
            if error.code is not ErrorCode.NO_SPACE:  # a full cluster needs workers most
                raise
        self._announced_revision = await release.announced()
        if has_work:
            await self._store(release)
        self._release = release

    async def _may_store_more(self) -> bool:
        """Tell whether the format level has risen or, after a failure, its cause may be gone."""
        if self._was_level_low and await self._is_newest_level():
            return True
        if self._stored_at_failure is None:
            return False
        if self._roles_revision != await self._read_roles_revision():
            return True
        return self._stored_at_failure != await self._read_stored_summary()

    async def _is_newest_level(self) -> bool:
        return self._format_level == NEWEST_LEVEL and await self._level.is_reached(NEWEST_LEVEL)

    async def _read_roles_revision(self) -> int:
        reply = await self._client.get(STAMP)
        return reply.kvs[0].mod_revision if reply.kvs else 0

    async def _read_stored_summary(self) -> tuple[int, int]:
        """Return how many declarations are stored, and the revision of the last change."""
        with if_permitted():
            last = await self._client.get(
                all_records(self._places), prefix=True, limit=1,
                sort_target=SortTarget.MOD, sort_order=SortOrder.DESCEND,
            )  # fmt: skip
            return last.count, max((kv.mod_revision for kv in last.kvs), default=0)
        return 0, 0

    async def _store(self, release: Release) -> None:
        """Make one attempt, and record what `_follow` needs to decide on the next one."""
        if obstacle := await self._obstacle(release):
            log.warning("the declarations of this release are not stored yet", cause=obstacle)
        self._was_level_low = not await self._is_newest_level()
        self._roles_revision = await self._read_roles_revision()
        code = HELD_UP if obstacle else await self._store_now(release)
        if code in (ExitCode.MAYBE_DONE, ExitCode.UNAVAILABLE):
            raise Unavailable("the cluster has not answered")
        self._held_up_s = asyncio.get_running_loop().time() if code == HELD_UP else None
        self._worker.release_warnings = ()
        self._stored_at_failure = None
        if code not in (ExitCode.OK, HELD_UP):
            text = "the declared schedules, gates and limits are not all stored"
            hint = f"run coord apply -A {self._pool.app_path}, as an operator"
            if self._was_level_low:
                hint = (
                    f"if they need format level {NEWEST_LEVEL}, upgrade all workers and remove"
                    f" --format-level; otherwise, {hint}"
                )
            log.error(text, hint=hint)
            self._worker.release_warnings = (f"{text}; {hint}",)
            self._stored_at_failure = await self._read_stored_summary()

    async def _obstacle(self, release: Release) -> str:
        return await release.obstacle(self._worker.entry().name)

    def _note_outage(self, error: CoordError) -> None:
        if self._held_up_s is not None:  # afterwards, workers need time to register again
            self._held_up_s = asyncio.get_running_loop().time()

    async def _store_now(self, release: Release) -> int:
        """Let a child store the declarations, or else the program; return the exit code."""
        report = await self._ask_child(release)
        if report is None:
            return await self._run_program(release)
        if report.result is StoreResult.CRASHED:
            # A hook or codec may need the main thread. The program also prints any traceback.
            log.info("storing the declarations in a new process", cause=report.error)
            return await self._run_program(release)
        return log_report(report)

    async def _ask_child(self, release: Release) -> DeclarationReport | None:
        if self._connection is None:
            return None
        name = self._worker.entry().name
        request = StoreDeclarations(
            self._connection, self._places.space, release.digest, name, self._format_level
        )
        return await self._pool.launcher.store_declarations(self._application, request)

    async def _run_program(self, release: Release) -> int:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "coord.cli.jobs.workers.store_declarations", *self._options),
            *(f"--digest={release.digest}", f"--worker={self._worker.entry().name}"),
            f"--format-level={self._format_level}",
            f"--parent-pid={os.getpid()}",
            stdin=asyncio.subprocess.DEVNULL,
            start_new_session=True,  # Ctrl-C is for the worker
        )
        try:
            return await process.wait()
        finally:
            with suppress(ProcessLookupError):
                process.kill()  # each change is one transaction
            await process.wait()


def log_report(report: DeclarationReport) -> int:
    """Log the changes or the error of an attempt to store, and return its exit code."""
    if report.error:
        log.warning("cannot store the declarations", error=report.error)
    for change in report.changes:
        if change.conflict:
            log.warning(f"{change.kind} in conflict", name=change.name, cause=change.conflict)
        else:
            log.info(f"{change.kind} {_PAST_TENSES[change.action]}", name=change.name)
    return _EXIT_CODES[report.result]


def _log_outage(error: CoordError) -> None:
    log.warning("waiting for the cluster, to store the declarations", error=str(error))


async def check_stored_gates(client: JobClient, places: Places, loaded: Loaded) -> None:
    """Raise Misuse if a stored schedule would ignore jobs once a release publishes its functions.

    This waits during an outage.
    """
    if not any('"partition":' in parameters.options for parameters in loaded.parameters.values()):
        return

    async def check() -> None:
        old = await read_catalog(client, places)
        new = Catalog(published=[KnownFunctions(functions=loaded.parameters)])
        with if_permitted():
            for listed in () if old.is_hidden else await ScheduleStore(client, places).list():
                check_new_functions(listed.schedule, old, new)

    await until_answered(check, _log_outage)
