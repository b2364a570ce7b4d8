"""Joins the election of a build, and computes and publishes a version when elected.

A plain `compute` runs on a separate thread. If the builder loses its leadership,
`leadership.has_ended()` returns true and the result is discarded. The build rejoins the election
after the function returns. An `async def` runs on the event loop, and is cancelled instead.

With `blocking.Build`, a plain `def` receives a blocking `Leadership` and can use the blocking
client. With the asyncio `Build`, it can use the leadership's `token`, `guard()` and `has_ended()`.
"""

import asyncio
import inspect
import logging
import socket
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any, NoReturn, cast

from attrs import define

from coord.client import ops
from coord.client.client import Client
from coord.client.concurrency.callbacks import is_async
from coord.client.concurrency.shield import outlasting
from coord.client.concurrency.tasks import first_of, first_result
from coord.client.ops import Text
from coord.client.retrying import OnError, until_answered
from coord.errors import CoordError, MaybeDone, Misuse
from coord.process import forks as process
from coord.recipes.builds.publications import Content, Publication
from coord.recipes.builds.status import Attempt
from coord.recipes.builds.versions import Newest, Versions
from coord.recipes.election import Election, Leadership
from coord.recipes.errors import NotLeader, SessionLost
from coord.recipes.parts.hold import LEAVE_TIMEOUT_S, task_lock
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.parts.threads import in_thread, is_computing
from coord.recipes.parts.waits import through_outages, while_kept

_NAME_BYTES_MAX = 200
_NOT_ENDED = (
    "the end of an attempt at the build %s was not stored, "
    "so it will count as the loss of its builder: %r"
)
Result = Text | PathLike[str]
Compute = Callable[[Leadership], Result | Awaitable[Result]]

log = logging.getLogger("coord")


@define
class Candidacy:
    """One participant's request for a version published after the revision `after`."""

    compute: Compute
    name: Text
    after: int
    is_of_view: bool = False
    """A view respects the retry delay and the crash limit. A single call tries immediately."""
    token: int = 0
    """The fencing token of the last leadership under which it computed."""
    failure: BaseException | None = None
    """What computing or storing the result has raised."""


class NotDue(Exception):
    """A view was elected, but at `revision` the request was cancelled or had crashed too often."""

    def __init__(self, revision: int) -> None:
        super().__init__(revision)
        self.revision = revision


class Builder:
    """Takes part in one build, for any number of calls and views of a program."""

    def __init__(self, versions: Versions) -> None:
        self._client = versions.client
        self._versions = versions
        self._election = Election(versions.client, versions.prefix + b"line/")
        self._abandoned_in: dict[int, set[asyncio.Future[Any]]] = {}

    @property
    def _abandoned(self) -> set[asyncio.Future[Any]]:
        """Cancelled computations whose threads still run. A forked process inherits none."""
        return self._abandoned_in.setdefault(process.pid, set())

    async def obtain(self, session: KeptLease, candidacy: Candidacy) -> Publication:
        """Return a version: computed here if the session is elected, else by another builder."""
        publication = await while_kept(session, self._race(session, candidacy))
        if candidacy.token:
            await self._versions.tidy(candidacy.token)
        return publication

    async def obtain_patiently(self, candidacy: Candidacy, on_error: OnError) -> Publication:
        """Like `obtain`, but with its own `patient_session`, which is replaced if it is lost."""

        async def under_a_session() -> Publication:
            async with AsyncExitStack() as stack:
                session = await until_answered(
                    lambda: stack.enter_async_context(self.patient_session()), on_error
                )
                return await self.obtain(session, candidacy)

        def unless_of_compute(error: CoordError) -> None:
            if error is candidacy.failure:
                raise error
            on_error(error)

        return await until_answered(under_a_session, unless_of_compute, on=SessionLost)

    def patient_session(self) -> AbstractAsyncContextManager[KeptLease]:
        """Return a session under which a computation survives outages."""
        return cast("Client", self._client).session(patient=True)

    async def _race(self, session: KeptLease, candidacy: Candidacy) -> Publication:
        """Campaign for the leadership, but return early if another builder publishes a version."""
        waiting = until_answered(partial(self._versions.published, candidacy.after))
        return await first_result(self._lead(session, candidacy), waiting)

    async def _lead(self, session: KeptLease, candidacy: Candidacy) -> Publication:
        """Compute and publish when elected."""
        campaign = partial(self._election.hold, session, candidacy.name)
        while True:
            # Two computations of one program would probably write the same files.
            while self._abandoned:
                await asyncio.wait(self._abandoned)
            hold = await _repeat_until_answered(session, campaign)
            leadership = Leadership(self._client, session, hold.key, hold.token)
            try:
                async with task_lock(hold):  # all tasks of a session are elected together
                    if not self._abandoned:
                        return await self._build(leadership, candidacy)
            except NotLeader:
                continue
            finally:
                leadership._is_over = True
                # Not `resign`: another call of this session may lead now.
                await hold.abandon()

    async def _build(self, leadership: Leadership, candidacy: Candidacy) -> Publication:
        """As the leader, check that a version is still needed; then compute and publish it."""
        session = leadership._session
        versions = self._versions
        after = candidacy.after
        # The previous leader may have published. This read is later than its end.
        newest = await through_outages(session, versions.newest)
        if candidacy.is_of_view and newest.status.is_due and newest.status.pause_s:
            await _while_leading(leadership, self._pause(newest))
            newest = await through_outages(session, versions.newest)
        if (publication := newest.after(after)) is not None:
            return publication
        if candidacy.is_of_view and not newest.status.is_due:
            raise NotDue(newest.revision)
        if after > newest.revision:  # no version that is published now would be new enough
            detail = f"after {after} is in the future: the cluster is at revision {newest.revision}"
            raise Misuse(f"{detail}; pass the result of `Build.revision()`")
        candidacy.token = leadership.token
        attempt = newest.status.next_attempt(
            display_name(candidacy.name), versions.timer.now_unix_ms()
        )
        try:
            if candidacy.is_of_view or newest.found:  # builds that run once would fill the list
                await _repeat_until_answered(session, versions.enlist)
            await _repeat_until_answered(session, partial(versions.begin, attempt, leadership))
            return await self._publish(leadership, candidacy, newest)
        except asyncio.CancelledError:
            await self._end(leadership, attempt.ended(None), LEAVE_TIMEOUT_S)
            raise
        except Exception as error:
            is_replaced = isinstance(error, NotLeader) and error is not candidacy.failure
            await self._end(leadership, attempt.ended(None if is_replaced else error))
            raise

    async def _pause(self, newest: Newest) -> None:
        """Wait out the retry delay as the leader, so it applies once. A new request ends it."""
        requested = until_answered(partial(self._versions.wait_for_request, newest.revision))
        await first_of(asyncio.sleep(newest.status.pause_s), requested)

    async def _end(
        self, leadership: Leadership, attempt: Attempt, timeout_s: float | None = None
    ) -> None:
        """Record the end of an attempt, retrying until `obtain` cancels this with the session."""
        if not leadership._session.lost.is_set():
            try:
                async with asyncio.timeout(timeout_s):
                    await until_answered(partial(self._versions.end, attempt, leadership.token))
            except (CoordError, TimeoutError) as error:  # the caller gets what ended the attempt
                log.warning(_NOT_ENDED, self._versions.prefix.decode(errors="replace"), error)

    async def _publish(
        self, leadership: Leadership, candidacy: Candidacy, newest: Newest
    ) -> Publication:
        session = leadership._session
        versions = self._versions
        clock = asyncio.get_running_loop()
        began_s = clock.time()
        content = await _while_leading(leadership, self._content(leadership, candidacy, newest))
        took_ms = max(1, round(1000 * (clock.time() - began_s)))
        publishing = partial(
            versions.replace,
            newest.found,
            content,
            took_ms,
            [leadership.guard()],
            newest.status.wish,
        )
        publication = await _repeat_until_answered(session, publishing)
        await versions.discard_unless_published(content, newest.found, publication)
        if publication is None or publication.revision <= candidacy.after:
            raise NotLeader
        return publication

    async def _content(
        self, leadership: Leadership, candidacy: Candidacy, newest: Newest
    ) -> Content:
        """Call `compute` and store its result. Errors are also recorded in `candidacy.failure`."""
        # Delete the blobs of earlier leaders first, or repeated crashes would fill the blob store.
        await self._versions.tidy(leadership.token)
        is_computing.set(True)  # for this task, which ends with the computation
        try:
            await self._versions.check_blobs(newest)
            output = await self._call(candidacy.compute, leadership)
            result = _checked_result(await output if inspect.isawaitable(output) else output)
            content = await self._versions.store(result, leadership.token, newest.found)
        except Exception as error:
            candidacy.failure = error
            raise
        return content

    async def _call(self, compute: Compute, leadership: Leadership) -> Result | Awaitable[Result]:
        if is_async(compute):
            return compute(leadership)
        running = in_thread(partial(compute, leadership))
        try:
            return await outlasting(running)
        except asyncio.CancelledError:
            self._abandoned.add(running)
            running.add_done_callback(self._drop)
            raise

    def _drop(self, running: asyncio.Future[Any]) -> None:
        self._abandoned.discard(running)
        has_result = not running.cancelled() and running.exception() is None
        if has_result and inspect.iscoroutine(running.result()):
            running.result().close()  # of a lambda around an `async def`


async def _repeat_until_answered[T](session: KeptLease, request: Callable[[], Awaitable[T]]) -> T:
    """Repeat a write whose answer was lost; the repetition finds what it has done."""
    while True:
        try:
            return await through_outages(session, request)
        except MaybeDone:
            continue


async def _while_leading[T](leadership: Leadership, awaited: Coroutine[Any, Any, T]) -> T:
    """Await `awaited`. If the leadership ends first, cancel it and raise NotLeader."""

    async def refuse() -> NoReturn:
        await until_answered(leadership.ended)
        raise NotLeader

    return await first_result(awaited, refuse())


def display_name(name: Text) -> str:
    """Return the name of a participant as others see it."""
    given = ops.text_bytes(name)[:_NAME_BYTES_MAX].decode(errors="replace")
    return given or f"{socket.gethostname()}-{process.pid}"


def _checked_result(output: object) -> bytes | Path:
    if isinstance(output, PathLike):
        return Path(output)
    if isinstance(output, str | bytes | bytearray | memoryview):
        return ops.text_bytes(cast("Text", output))
    detail = f"compute returned {type(output).__name__}; a result is text, bytes or a Path"
    raise Misuse(detail)
