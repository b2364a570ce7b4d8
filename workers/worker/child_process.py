"""One child process from the worker's point of view: its jobs, answers, event loop and end."""

import asyncio
import os
import signal
import sys
from asyncio.subprocess import PIPE
from collections.abc import Iterable
from contextlib import suppress
from enum import Enum
from typing import Protocol, cast

import msgspec
import structlog

from coord.client.outlasting import outlasting
from coord.process.echo import Echo
from coord.process.parent_death import Guard
from coord.workers.child_protocol import (
    Asked,
    Begin,
    Failed,
    Frames,
    Loaded,
    News,
    NotLoaded,
    NotOurs,
    Outcome,
    Probe,
    Probed,
    Recalled,
    Report,
    Said,
    Started,
    Tail,
    ToChild,
    from_child,
    pack,
)
from coord.workers.worker.held_call import HeldCall
from coord.workers.worker.held_job import HeldJob

PROBE_S = 0.5
SILENT_PROBES = 10  # without an answer; then not even the thread that answers them can run

log = structlog.get_logger("workers")


class Step(Enum):
    """What to do next."""

    WAIT = "wait"
    PROBE = "probe"
    DUMP_STACKS = "dump stacks"  #: by a signal, whose handler needs no interpreter lock


class LoopWatch:
    """The probes of one child; logs each blockage once.

    Attributes:
        trouble: what blocks the loop, for people; "" if nothing does.
    """

    def __init__(self) -> None:
        self.trouble = ""
        self._due_s = 0.0
        self._unanswered = 0

    def step(self, now_s: float, jobs: Iterable[HeldJob]) -> Step:
        """Return what to do about a child that runs these jobs; call this often."""
        if now_s < self._due_s:
            return Step.WAIT
        self._due_s = now_s + PROBE_S
        self._unanswered += 1
        if self._unanswered == 1:
            return Step.PROBE
        if self._unanswered != SILENT_PROBES:
            return Step.WAIT
        names = ", ".join(sorted({held.job.name for held in jobs}))
        self.trouble = f"a job ({names}) holds the interpreter lock; the log has the stacks"
        log.warning("a job holds the interpreter lock; stacks follow", names=names)
        return Step.DUMP_STACKS

    def answered(self, held: HeldJob | None, line: str) -> None:
        """Take the answer to a probe: the job and the line that block the loop, if any."""
        self._unanswered = 0
        who = f"job {held.job.name} ({held.id})" if held else "a task"
        start = f"{who} blocks the event loop"
        if line and not self.trouble.startswith(start):
            about = {"job": str(held.id), "name": held.job.name} if held else {}
            hint = "await asyncio.to_thread(...), or declare the job without async"
            log.warning("the event loop is blocked", **about, at=line, hint=hint)
        self.trouble = f"{start} at {line}" if line else ""


# A child that runs one job at a time may be given more ahead of time. The first unanswered one is
# the running one. If the child dies, that job has failed, with the cause of death as its cause.


_ANSWERS, _WORDS = 1, 2  # file descriptors of the child
EXIT_S = 30.0  # for the hooks and threads of a child that is replaced; then it is killed
DRAIN_S = 0.2  # after the end of a child, its pipes are closed even if others hold them open


class ChildOwner(Protocol):
    """Is told about the events of a child."""

    def loaded(self, child: "ChildProcess") -> None:
        """The child has imported the application and reported its functions."""
        ...

    def answered(self, child: "ChildProcess", held: HeldJob, outcome: Outcome) -> None:
        """An attempt has ended."""
        ...

    def started(self, held: HeldJob) -> None:
        """A job under a rate has started."""
        ...

    def reported(self, held: HeldJob, report: Report) -> None:
        """A job has reported its progress."""
        ...

    def asked(self, held: HeldJob, body: bytes) -> None:
        """A durable function has sent a message."""
        ...

    def said(self, held: HeldJob, said: Said) -> None:
        """Output of a job has arrived, which the worker had requested."""
        ...

    def recalled(self, child: "ChildProcess", jobs: list[HeldJob]) -> None:
        """The child will not finish these jobs, for reasons unrelated to them."""
        ...

    def died(self, child: "ChildProcess", jobs: list[HeldJob], cause: str) -> None:
        """The child has ended or was killed; `jobs` were neither answered nor recalled."""
        ...


class ChildProcess(asyncio.SubprocessProtocol):
    """A child process; created by `start`.

    Attributes:
        concurrent: whether it runs several jobs at the same time.
        assigned: jobs and calls given and not answered, by run number, in order.
        busy_since_s: when the running job was started, on the clock of the event loop.
        asked_s: when the child was last asked which jobs it has, on the clock of the event loop.
        ended: how many jobs it has answered.
        retiring: whether it is given no more jobs.
        functions: where each job function runs, by name; None until the application is loaded.
        application: everything the child reported about the application.
        killed_for: why the worker killed it; "" if it did not.
        not_loaded: why it could not import the application; "" if it could.
    """

    def __init__(self, owner: ChildOwner, echo: Echo, *, concurrent: bool) -> None:
        self.concurrent = concurrent
        self.assigned: dict[int, HeldJob] = {}
        self.busy_since_s = 0.0
        self.asked_s = 0.0
        self.ended = 0
        self.retiring = False
        self.functions: dict[str, str] | None = None
        self.application = Loaded({})
        self.killed_for = ""
        self.not_loaded = ""
        self.words = Tail()
        """The last output since its last answer."""
        self.loop_watch = LoopWatch()
        self._owner = owner
        self._echo = echo
        self._frames = Frames()
        self._transport: asyncio.SubprocessTransport | None = None
        self._stdin: asyncio.WriteTransport | None = None
        self._imported = asyncio.Event()
        self._over: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    @classmethod
    async def start(
        cls,
        owner: ChildOwner,
        echo: Echo,
        app: str,
        *,
        include: Iterable[str] = (),
        concurrent: bool = False,
        memory_bytes_max: int = 0,
        logs_json: bool = False,
    ) -> "ChildProcess":
        """Start a child; `owner.loaded` is called once it has imported the application."""
        loop = asyncio.get_running_loop()
        command = [sys.executable, "-m", "coord.workers.child", str(os.getpid()), app]
        command.append(",".join(include))
        if memory_bytes_max:
            command.append(str(memory_bytes_max))
        if logs_json:
            command.append("--json")
        _, protocol = await loop.subprocess_exec(
            lambda: cls(owner, echo, concurrent=concurrent),
            *command,
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
        )
        if sys.platform != "linux" and protocol.pid is not None:
            # On Linux, the kernel ends the child and its programs with this process.
            try:
                guard = Guard(-protocol.pid)
            except OSError:
                protocol.kill("it could not be guarded")
                raise
            protocol._over.add_done_callback(lambda _: guard.dismiss())
        return protocol

    @property
    def pid(self) -> int | None:
        """Its process id; None once it has ended."""
        if self._transport is None or self._over.done():
            return None
        return self._transport.get_pid()

    @property
    def is_ready(self) -> bool:
        """Whether it can be given jobs."""
        return self.functions is not None and not self.retiring and not self._over.done()

    @property
    def head(self) -> HeldJob | None:
        """The running job of a child that runs one at a time."""
        return next(iter(self.assigned.values()), None)

    def call_of(self, run: int) -> HeldCall | None:
        """Return the call that has a member with this run; None if there is none."""
        calls = (each for each in self.assigned.values() if isinstance(each, HeldCall))
        return next((call for call in calls if call.member(run)), None)

    def begin(self, wanted: Begin) -> None:
        """Tell the child which kind of jobs it will run."""
        self.concurrent = wanted.concurrent
        self.send([wanted])

    def send(self, messages: Iterable[ToChild]) -> None:
        """Send messages; they are lost if the child has ended, which `owner.died` reports."""
        if self._stdin is not None and not self._stdin.is_closing():
            self._stdin.write(b"".join(map(pack, messages)))

    def retire(self) -> None:
        """Let the child finish the jobs it was given, and then end."""
        self.retiring = True
        # The pipe stays open while it has jobs, which may still be cancelled or interrupted.
        if not self.assigned and self._stdin is not None and not self._stdin.is_closing():
            self._stdin.close()
            late = asyncio.get_running_loop().call_later(EXIT_S, self.kill, "it did not end")
            self._over.add_done_callback(lambda _: late.cancel())

    def watch_loop(self, now_s: float) -> None:
        """Probe its event loop, if it is time to."""
        step = self.loop_watch.step(now_s, self.assigned.values())
        if step is Step.PROBE:
            self.send([Probe()])
        elif step is Step.DUMP_STACKS:
            self.ask_for_stacks()

    def kill(self, reason: str) -> None:
        """Kill the child and all processes of its process group, such as those its jobs started.

        `owner.died` is called afterwards.
        """
        self.retiring = True
        if self.pid is not None and self._transport is not None:
            self.killed_for = self.killed_for or reason
            self._end_group(self.pid)
            with suppress(ProcessLookupError):  # it has ended, but its pipes are still open
                self._transport.kill()

    def _end_group(self, pid: int) -> None:
        """Kill the processes started by its jobs, whether the child itself is alive or not."""
        # None is left, or the group does not exist yet; macOS refuses one that has only zombies.
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, signal.SIGKILL)

    def ask_for_stacks(self) -> None:
        """Have the child write the stacks of its threads to its standard error."""
        if self.pid is not None and self._transport is not None:
            with suppress(ProcessLookupError):
                self._transport.send_signal(signal.SIGUSR1)

    async def imported(self) -> None:
        """Wait until it has imported the application, or has ended."""
        await self._imported.wait()

    async def over(self) -> None:
        """Wait until it has ended."""
        await outlasting(self._over)

    # --- callbacks of asyncio ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio.SubprocessProtocol."""
        self._transport = cast(asyncio.SubprocessTransport, transport)
        stdin = self._transport.get_pipe_transport(0)
        self._stdin = cast(asyncio.WriteTransport, stdin)

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        """See asyncio.SubprocessProtocol."""
        if fd == _WORDS:
            self.words.add(data)
            self._echo.say(data)
            return
        try:
            for body in self._frames.feed(data):
                self._take(body)
        except (NotOurs, msgspec.MsgspecError) as error:
            self.kill(f"it sent invalid data: {error}")
        if self.retiring:
            self.retire()

    def pipe_connection_lost(self, fd: int, exc: Exception | None) -> None:
        """See asyncio.SubprocessProtocol. A living child that cannot answer any more is killed."""
        assert self._transport is not None
        if fd == _ANSWERS and self._transport.get_returncode() is None and not self.retiring:
            asyncio.get_running_loop().call_later(DRAIN_S, self.kill, "it closed its pipes")

    def process_exited(self) -> None:
        """See asyncio.SubprocessProtocol. Processes started by its jobs may hold its pipes open."""
        assert self._transport is not None
        self._end_group(self._transport.get_pid())
        asyncio.get_running_loop().call_later(DRAIN_S, self._close_pipes)

    def _close_pipes(self) -> None:
        if self._over.done():
            return
        assert self._transport is not None
        for fd in (_ANSWERS, _WORDS):
            pipe = self._transport.get_pipe_transport(fd)
            if pipe is not None:
                pipe.close()

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio.SubprocessProtocol. The process has ended and its pipes are empty."""
        if self._over.done():
            return  # uvloop calls this twice if the transport is closed before its pipes
        assert self._transport is not None
        code = self._transport.get_returncode()
        self._transport.close()
        self.retiring = True
        self._imported.set()
        self._over.set_result(None)
        jobs = list(self.assigned.values())
        self.assigned.clear()
        self._owner.died(self, jobs, self._autopsy(code))

    def _take(self, body: bytes) -> None:
        message = from_child.decode(body)
        if isinstance(message, Outcome):
            held = self.assigned.pop(message.run, None)
            if held is None:  # a member of a call; or no longer the job of this killed child
                if (call := self.call_of(message.run)) is not None:
                    call.outcomes[message.run] = message
                return
            self.ended += 1
            self.busy_since_s = asyncio.get_running_loop().time()
            self.words.clear()
            self._owner.answered(self, held, message)
        elif isinstance(message, News):
            if message.run in self.assigned:
                self._take_news(self.assigned[message.run], message)
            elif (call := self.call_of(message.run)) and (member := call.member(message.run)):
                self._take_news(member, message)
        elif isinstance(message, Probed):
            self.loop_watch.answered(self.assigned.get(message.run), message.line)
        elif isinstance(message, Recalled):
            jobs = [self.assigned.pop(run) for run in message.runs if run in self.assigned]
            self._owner.recalled(self, jobs)
            self._miss(message)
        elif isinstance(message, Loaded):
            self.functions, self.application = message.functions, message
            self._imported.set()
            self._owner.loaded(self)
        elif isinstance(message, NotLoaded):
            self.not_loaded = message.why

    def _take_news(self, held: HeldJob, news: News) -> None:
        if isinstance(news, Asked):
            self._owner.asked(held, news.body)
        elif isinstance(news, Report):
            self._owner.reported(held, news)
        elif isinstance(news, Started):
            self._owner.started(held)
        elif isinstance(news, Said):
            self._owner.said(held, news)
        else:
            held.position = news.position

    def _miss(self, recalled: Recalled) -> None:
        """Fail attempts that the child has received but no longer has: their outcome was lost."""
        for run in [run for run in self.assigned if run <= recalled.last]:
            if run not in recalled.left:
                cause = "its process no longer has it, and its outcome was lost"
                self._owner.answered(self, self.assigned.pop(run), Failed(run, 0, cause))

    def _autopsy(self, code: int | None) -> str:
        if why := self.not_loaded or self.killed_for:
            return why
        if code is not None and code < 0:
            name = _signal_name(-code)
            likely = (
                ", probably by the system because memory was short" if name == "SIGKILL" else ""
            )
            return f"child process killed by {name}{likely}"
        return f"child process exited with code {code}"


def last_words(child: ChildProcess) -> str:
    """Return the last output of a child since its last answer, if that may be stored."""
    return "" if child.application.covers_output else child.words.text()


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"  # real-time signals have no names
