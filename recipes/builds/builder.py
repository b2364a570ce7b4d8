"""Builder: stands for election in a build, and computes and publishes a version when elected."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any, NoReturn, TypeVar, cast

from attrs import define

from coord.client import ops
from coord.client.client import Client
from coord.client.concurrency.callbacks import is_async
from coord.client.concurrency.shield import outlasting
from coord.client.concurrency.tasks import first_result
from coord.client.ops import Text
from coord.client.retrying import OnError, until_answered
from coord.errors import CoordError, ErrorCode, MaybeDone, Misuse
from coord.process import forks as process
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.recipes.builds.versions import Content, Publication, Versions
from coord.recipes.election import Election, Leadership
from coord.recipes.errors import NotLeader, SessionLost
from coord.recipes.parts.hold import task_lock
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.parts.threads import in_thread, is_computing
from coord.recipes.parts.waits import through_outages, while_kept

T = TypeVar("T")
Result = Text | PathLike[str]
Compute = Callable[[Leadership], Result | Awaitable[Result]]


@define
class Attempt:
    """The wish of one participant for a version published after the revision `after`."""

    compute: Compute
    name: Text
    after: int
    token: int = 0
    """That of its last leadership which has computed."""
    failure: BaseException | None = None
    """What `compute` has raised."""


class Builder:
    """Takes part in one build, for any number of calls and views of a program."""

    def __init__(self, versions: Versions) -> None:
        self._client = versions.client
        self._versions = versions
        self._election = Election(versions.client, versions.prefix + b"line/")
        self._abandoned_in: dict[int, set[asyncio.Future[Any]]] = {}

    @property
    def _abandoned(self) -> set[asyncio.Future[Any]]:
        """The computations that go on in threads. Those of a parent never end in its fork."""
        return self._abandoned_in.setdefault(process.pid, set())

    async def obtain(self, session: KeptLease, attempt: Attempt) -> Publication:
        """Return a version: computed here if the session is elected, else by another."""
        found = await while_kept(session, self._race(session, attempt))
        if attempt.token:
            await self._versions.tidy(attempt.token)
        return found

    async def obtain_patiently(self, attempt: Attempt, on_error: OnError) -> Publication:
        """Like `obtain`, under patient sessions of its own: a new one for each that is lost."""

        async def under_a_session() -> Publication:
            async with AsyncExitStack() as stack:
                session = await until_answered(
                    lambda: stack.enter_async_context(self.patient_session()), on_error
                )
                return await self.obtain(session, attempt)

        def unless_of_compute(error: CoordError) -> None:
            if error is attempt.failure:
                raise error
            on_error(error)

        return await until_answered(under_a_session, unless_of_compute, on=SessionLost)

    def patient_session(self) -> AbstractAsyncContextManager[KeptLease]:
        """Return a session under which a computation outlasts outages."""
        return cast("Client", self._client).session(patient=True)

    async def _race(self, session: KeptLease, attempt: Attempt) -> Publication:
        waiting = until_answered(partial(self._versions.published, attempt.after))
        return await first_result(self._lead(session, attempt), waiting)

    async def _lead(self, session: KeptLease, attempt: Attempt) -> Publication:
        """Compute and publish when elected."""
        standing = partial(self._election.hold, session, attempt.name)
        while True:
            # Two computations of one program would probably write the same files.
            while self._abandoned:
                await asyncio.wait(self._abandoned)
            hold = await _answered(session, standing)
            leadership = Leadership(self._client, session, hold.key, hold.token)
            try:
                async with task_lock(hold):  # all tasks of a session are elected together
                    if not self._abandoned:
                        return await self._build(leadership, attempt)
            except NotLeader:
                continue
            finally:
                leadership._is_over = True
                # Not `resign`: another call of this session may lead now.
                await hold.abandon()

    async def _build(self, leadership: Leadership, attempt: Attempt) -> Publication:
        session, versions, after = leadership._session, self._versions, attempt.after
        # The previous leader may have published. This read is later than its end.
        newest = await through_outages(session, versions.newest)
        if (found := newest.after(after)) is not None:
            return found
        if after > newest.revision:  # no version that is published now would be new enough
            detail = f"after {after} is in the future: the cluster is at revision {newest.revision}"
            raise Misuse(f"{detail}; pass that of `Build.revision()`", ErrorCode.INVALID_OPTION)
        attempt.token = leadership.token
        content = await _while_leading(leadership, self._content(leadership, attempt))
        publishing = partial(
            versions.replace, newest.found, content, leadership.guard(), wanted=newest.wanted
        )
        found = await _answered(session, publishing)
        # A later version than the next may follow a publication of this one, as the previous.
        next_version = 1 + (newest.found.version if newest.found else 0)
        if found is None or (found.content != content and found.version <= next_version):
            await versions.discard(content)
        if found is None or found.revision <= after:
            raise NotLeader
        return found

    async def _content(self, leadership: Leadership, attempt: Attempt) -> Content:
        # Leaders that die one by one must not fill the store.
        await self._versions.tidy(leadership.token)
        is_computing.set(True)  # for this task, which ends with the computation
        try:
            made = await self._call(attempt.compute, leadership)
            result = _checked_result(await made if inspect.isawaitable(made) else made)
        except Exception as error:
            attempt.failure = error
            raise
        if isinstance(result, bytes) and len(result) <= VALUE_BYTES_MAX:
            return Content(result, b"", is_folder=False)
        return await self._versions.store(result, leadership.token)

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


async def _answered(session: KeptLease, request: Callable[[], Awaitable[T]]) -> T:
    """Repeat a write whose answer was lost; the repetition finds what it has done."""
    while True:
        try:
            return await through_outages(session, request)
        except MaybeDone:
            continue


async def _while_leading(leadership: Leadership, awaited: Coroutine[Any, Any, T]) -> T:
    """Await `awaited`. If the leadership ends first, cancel it and raise NotLeader."""

    async def refuse() -> NoReturn:
        await until_answered(leadership.ended)
        raise NotLeader

    return await first_result(awaited, refuse())


def _checked_result(made: object) -> bytes | Path:
    if isinstance(made, PathLike):
        return Path(made)
    if isinstance(made, str | bytes | bytearray | memoryview):
        return ops.text_bytes(cast("Text", made))
    detail = f"compute returned {type(made).__name__}; a result is text, bytes or a Path"
    raise Misuse(detail, ErrorCode.INVALID_OPTION)
