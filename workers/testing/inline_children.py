"""A child pool without child processes: this process runs all jobs.

The pool, the runner and the attempts are the real ones, and all messages are encoded and decoded.
Only two things are missing: functions cannot be killed, and their output is not stored with the
attempt.
"""

import asyncio
import contextvars
from collections.abc import Awaitable, Callable, Iterable

import msgspec

from coord.client.concurrency.loop_caller import LoopCaller
from coord.process.echo import Echo
from coord.recipes.parts.timer import Timer
from coord.workers.child.attempt import Execution, Functions, loaded
from coord.workers.child.channel import Channel
from coord.workers.child.concurrent import ConcurrentRunner
from coord.workers.child_protocol import Configure, FromChild, ToChild, pack
from coord.workers.worker.children.child_pool import IN_CHILD, ChildPool, RunTimes
from coord.workers.worker.children.child_process import ChildOwner, ChildProcess
from coord.workers.worker.settings import PoolSettings

Place = Callable[[Execution], Awaitable[object]]
"""Runs a function that is not a coroutine, and returns its result."""


class _NoPace(RunTimes):
    """Learns nothing, so that what is claimed does not depend on real time."""

    def record(self, name: str, took_us: float, count: int = 1) -> None:
        """Ignore a run time."""


class InlineChildPool(ChildPool):
    """Runs all functions in this process: coroutines in this loop, others in `place` or threads."""

    def __init__(
        self, settings: PoolSettings, timer: Timer, functions: Functions, place: Place | None
    ) -> None:
        super().__init__(settings, timer, _NoPace())
        self._inline_functions = functions
        self._place = place

    async def _start_child(self, *, concurrent: bool) -> None:
        child = InlineChild(self, self._inline_functions, self._place)
        self._children.append(child)
        child.open()


class InlineChild(ChildProcess):
    """A child from the pool's point of view, which runs in this event loop."""

    def __init__(self, owner: ChildOwner, functions: Functions, place: Place | None) -> None:
        super().__init__(owner, Echo(), concurrent=True)
        self._job_functions = functions
        self._channel = InlineChannel(self._on_message)
        self._place = place
        self._host: InlineRunner | None = None
        self._serving: asyncio.Task[None] | None = None

    def open(self) -> None:
        """Report the functions of the application; none needs its own process."""
        found = loaded(self._job_functions)
        told = {name: "thread" if at == IN_CHILD else at for name, at in found.functions.items()}
        self._on_message(msgspec.structs.replace(found, functions=told))

    def send(self, messages: Iterable[ToChild]) -> None:
        """See ChildProcess."""
        if self._over.done():
            return
        given = list(messages)
        begins = [message for message in given if isinstance(message, Configure)]
        for wanted in begins:
            self._host = InlineRunner(self._job_functions, self._channel, wanted, self._place)
            self._serving = asyncio.create_task(self._host.serve(), name="inline jobs")
        self._channel.ask([message for message in given if not isinstance(message, Configure)])

    def send_soon(self, message: ToChild) -> None:
        """Send it at once; there is no pipe to spare."""
        self.send([message])

    def retire(self) -> None:
        """Let the child finish its jobs, and then end."""
        self.retiring = True
        if self.assigned:  # they may still be cancelled
            return
        self._channel.close()
        if self._serving is None:
            self._end("")
        else:
            self._serving.add_done_callback(lambda _: self._end(""))

    def kill(self, reason: str) -> None:
        """Cancel all coroutines; `owner.on_died` is called at once."""
        if self._host is not None:
            self._host.cancel_all()
        self._channel.close()
        self._end(reason)

    def _end(self, reason: str) -> None:
        self.retiring = True
        if self._over.done():
            return
        self._over.set_result(None)
        self._channel.answers.close()  # threads of jobs can outlive the loop
        jobs = list(self.assigned.values())
        self.assigned.clear()
        self._owner.on_died(self, jobs, reason)

    def _on_message(self, message: FromChild) -> None:
        if not self._over.done():
            self._receive(pack(message))
            if self.retiring:
                self.retire()


class InlineChannel(Channel):
    """Replaces the pipe between worker and child; answers may come from any thread."""

    def __init__(self, hear: Callable[[FromChild], None]) -> None:
        self.answers = LoopCaller(asyncio.get_running_loop())
        self._on_message = hear
        self._tell: Callable[[list[ToChild] | None], None] | None = None
        self._unheard: list[list[ToChild] | None] = []

    def ask(self, messages: list[ToChild]) -> None:
        """Pass messages to the runner, which handles them in the next loop iteration."""
        self._pass_on(messages)

    def close(self) -> None:
        """Tell the runner that there are no more messages."""
        self._pass_on(None)

    def send(self, message: FromChild) -> None:
        """See Channel."""
        # The worker must not run in the context of the job.
        contextvars.Context().run(self.answers.call_soon, self._on_message, message)

    def listen(self, take: Callable[[list[ToChild] | None], None]) -> None:
        """See Channel."""
        self._tell = take
        for messages in self._unheard:
            take(messages)
        self._unheard.clear()

    def _pass_on(self, messages: list[ToChild] | None) -> None:
        if self._tell is None:
            self._unheard.append(messages)
        else:
            self._tell(messages)


class InlineRunner(ConcurrentRunner):
    """A runner that can run functions other than coroutines at a given place."""

    def __init__(
        self, functions: Functions, channel: Channel, wanted: Configure, place: Place | None
    ) -> None:
        super().__init__(functions, channel, wanted)
        self._place = place

    def cancel_all(self) -> None:
        """Cancel all running coroutines."""
        for attempt, task in self._running.values():
            attempt.context.link.cut()
            task.cancel()

    async def _in_thread(self, attempt: Execution) -> object:
        if self._place is None:
            return await super()._in_thread(attempt)
        return await self._place(attempt)
