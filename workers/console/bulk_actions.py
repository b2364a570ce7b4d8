"""Runs the pages of a bulk action in the console's process, so that it needs no open browser.

The progress is stored after each page, so that every console can report an action whose console has
stopped. It is also kept in memory, because a role for some queues may not store it. The activity
log gets the first page immediately, so that a crash cannot hide who acted. The same record gets the
rest at the end.

Pages show an action's progress for an hour. They report an unfinished action within a minute, and
for a week. A role for some queues gets that report only on a page that stayed open.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
from attrs import Factory, define

from coord.client import ops
from coord.errors import CoordError, ErrorCode, MaybeDone, Refused, Unavailable
from coord.recipes.mirror import read_all
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted

RUNNING_MAX = 100
KEPT_MAX = 1_000
KEPT_MS = 3_600_000
UNFINISHED_KEPT_MS = 7 * 86_400_000
SILENCE_MS_MAX = 60_000  # without progress for longer, another console's action counts as stopped
TRIES_MAX = 5  # of one page, while the cluster does not answer
RETRY_MS = 2_000
_STOPPED = "the console was stopped, or has failed"

log = logging.getLogger("coord.workers")

type ChangePage = Callable[[str], Awaitable[Any]]
"""Changes the jobs after a cursor, and returns `ChangedJobs`."""


class BulkAction(msgspec.Struct):
    """The progress of an action that the console continues by itself.

    Attributes:
        token: that of its plan.
        title: the text that was passed as `background`.
        done: how many jobs were changed so far.
        refused: how many were not; `refusal` is the first reason.
        warning: the first warning, if any.
        descendants, spared, dead: the further counts of a cancellation.
        counted: how many jobs its plan has shown; 0 if that was not passed. If it has finished
            without an error, those that are neither done nor refused were skipped.
        updated_unix_ms: when it last reported its progress.
        ended_unix_ms: when it ended; 0 while it runs.
        error: why it ended before its last job; "" if it did not.
    """

    token: str
    title: str
    done: int = 0
    refused: int = 0
    refusal: str = ""
    warning: str = ""
    updated_unix_ms: int = 0
    ended_unix_ms: int = 0
    error: str = ""
    descendants: int = 0
    spared: int = 0
    dead: int = 0
    counted: int = 0

    @property
    def kept_ms(self) -> int:
        """How long it is reported after its last progress."""
        return KEPT_MS if self.ended_unix_ms and not self.error else UNFINISHED_KEPT_MS

    def add(self, page: Any) -> None:
        """Count the `ChangedJobs` of one page."""
        self.done += page.done
        self.descendants += page.descendants
        self.spared += page.spared
        self.dead += page.dead
        self.refused += len(page.refused)
        self.refusal = self.refusal or next((job.error for job in page.refused), "")
        self.warning = self.warning or next(iter(page.warnings), "")


@define
class BulkActions:
    """The running and recently ended bulk actions of all users of one console."""

    _actions: dict[tuple[str, str], BulkAction] = Factory(dict)
    _tasks: dict[asyncio.Task[None], JobSpace] = Factory(dict)

    async def of(self, job_space: JobSpace, user: str) -> list[BulkAction]:
        """Return a user's recent actions on all consoles, oldest first."""
        actions = await _read_stored(job_space, user)
        actions |= {token: own for (owner, token), own in self._actions.items() if owner == user}
        now_unix_ms = job_space.timer.now_unix_ms()
        return [
            action
            for action in actions.values()
            if not 0 < action.ended_unix_ms < now_unix_ms - action.kept_ms
        ]

    async def start(
        self, job_space: JobSpace, user: str, action: BulkAction, change: ChangePage, after: str
    ) -> Any:
        """Start an action, and return the response of its first page, or raise its error.

        Raises:
            Refused: this action is already running.
            Unavailable: too many actions are running.
        """
        key = (user, action.token)
        if key in self._actions and not self._actions[key].ended_unix_ms:
            raise Refused("this action is already running")
        if len(self._tasks) >= RUNNING_MAX:
            detail = f"{RUNNING_MAX} bulk actions are running; try again when one has ended"
            raise Unavailable(detail, ErrorCode.TOO_MANY_REQUESTS)
        ended_keys = [each for each, old in self._actions.items() if old.ended_unix_ms]
        for old_key in ended_keys[:-KEPT_MAX]:
            del self._actions[old_key]
        self._actions[key] = action
        first_page: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

        async def run() -> None:
            try:
                async with job_space.activity.acting("console") as record_changes:
                    page = await change(after)
                    await record_changes()
                    action.add(page)
                    first_page.set_result(page)
                    if page.after:
                        await _finish(job_space, user, action, change, page.after)
                        return
            except Exception as error:
                if first_page.done():
                    raise
                first_page.set_exception(error)  # the request reports it
            finally:
                first_page.cancel()
                action.ended_unix_ms = job_space.timer.now_unix_ms()
                if action.updated_unix_ms:
                    await _store(job_space, user, action)
            del self._actions[key]  # its response has told everything

        task = asyncio.create_task(run(), name="console bulk action")
        self._tasks[task] = job_space
        task.add_done_callback(self._tasks.pop)
        return await asyncio.shield(first_page)

    async def wait(self, job_space: JobSpace) -> None:
        """Wait for the actions that use the connection of a session."""
        if tasks := [task for task, used in self._tasks.items() if used is job_space]:
            await asyncio.wait(tasks)

    def stop(self) -> None:
        """Interrupt all actions."""
        for task in self._tasks:
            task.cancel()


async def _finish(
    job_space: JobSpace, user: str, action: BulkAction, change: ChangePage, after: str
) -> None:
    """Change the remaining pages. A page can be repeated, because changed jobs are skipped."""
    failures = 0
    try:
        while after:
            await _store(job_space, user, action)
            try:
                page = await change(after)
            except Unavailable, MaybeDone:
                failures += 1
                if failures == TRIES_MAX:
                    raise
                await job_space.timer.until(job_space.timer.now_unix_ms() + RETRY_MS)
                continue
            failures = 0
            action.add(page)
            after = page.after
    except CoordError as error:
        action.error = str(error)
    finally:
        if after:
            action.error = action.error or _STOPPED
            log.warning("%s ended after %d jobs: %s", action.title, action.done, action.error)


async def _store(job_space: JobSpace, user: str, action: BulkAction) -> None:
    """Store the progress of an action. A failure is logged, and does not stop the action."""
    action.updated_unix_ms = job_space.timer.now_unix_ms()
    key = job_space.places.bulk_actions(user) + action.token.encode()

    async def write() -> None:
        lease = await job_space.leases.lease_for(action.kept_ms)
        await job_space.client.txn(success=[ops.put(key, msgspec.json.encode(action), lease=lease)])

    try:
        with if_permitted():
            await job_space.leases.retrying(write)
    except CoordError as error:
        log.warning("the progress of %s was not stored: %s", action.title, error)


async def _read_stored(job_space: JobSpace, user: str) -> dict[str, BulkAction]:
    """Return a user's stored actions by token, oldest first. A silent one has ended."""
    actions = {}
    with if_permitted():
        kvs, _ = await read_all(job_space.client, job_space.places.bulk_actions(user), prefix=True)
        silent_before_unix_ms = job_space.timer.now_unix_ms() - SILENCE_MS_MAX
        for kv in sorted(kvs.values(), key=lambda kv: kv.create_revision):
            try:
                action = msgspec.json.decode(kv.value, type=BulkAction)
            except UNREADABLE as error:
                log.warning("the progress at %r is unreadable: %s", kv.key, error)
                continue
            if not action.ended_unix_ms and action.updated_unix_ms < silent_before_unix_ms:
                action.ended_unix_ms, action.error = action.updated_unix_ms, _STOPPED
            actions[action.token] = action
    return actions
