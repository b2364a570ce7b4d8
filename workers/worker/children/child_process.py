"""One child process from the worker's point of view: its jobs, answers, event loop and end.

A child that runs one job at a time may be given more ahead of time. The first unanswered one is the
running one. If the child dies, that job has failed, with the cause of death as its cause.
"""

import asyncio
import os
import signal
import sys
from asyncio.subprocess import PIPE
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Protocol, cast

import msgspec

from coord.client.concurrency.shield import outlasting
from coord.process.echo import Echo
from coord.process.event_log import EventLog
from coord.process.mark_guard import MarkGuard
from coord.process.parent_death import Guard
from coord.process.process_table import Process, ProcessTable, is_cleaning_up
from coord.process.terminal import escaped_for
from coord.workers.child_protocol import (
    PROCESS_INDEX,
    TERM_CHECK_S,
    TERM_GRACE_S,
    Configure,
    DeclarationReport,
    Failed,
    Frames,
    FramingError,
    FromChild,
    FromFlow,
    Idle,
    JobEvent,
    Lingering,
    Loaded,
    LogChunk,
    NotLoaded,
    Outcome,
    Probe,
    Probed,
    ProgramMark,
    ProgressReport,
    Recalled,
    RequestStack,
    RunRead,
    SpawnPage,
    Spoiled,
    Stack,
    Started,
    StoreDeclarations,
    StoreResult,
    Tail,
    ToChild,
    Waiting,
    from_child,
    pack,
)
from coord.workers.flows.messages import Collect, Peek, decode_question
from coord.workers.jobs.fields import cause_codes
from coord.workers.worker.children.loop_watch import LoopAction, LoopWatch
from coord.workers.worker.children.owned_programs import OwnedPrograms
from coord.workers.worker.held_call import HeldCall, jobs_of
from coord.workers.worker.held_job import Answer, HeldJob

IN_CHILD = "child"  # the `run_in` of functions that need a child to themselves
PAUSE_S = 0.001
# Reading is paused only if the child has at least this many jobs to run in the meantime.
PAUSE_JOBS_MIN = 32

log = EventLog("workers")


# File descriptors of the child.
_ANSWERS = 1
_OUTPUT = 2
# How long a retired child may take to end its hooks and threads before it is killed.
EXIT_S = 30.0
# How long a child may take to report a job's stack before a signal makes it dump all stacks.
STACK_S = 0.3
DUMP_S = 0.1  # how long to wait for that dump
KILL_WAIT_S = 10.0  # for killed programs to exit; one that is stuck in the kernel may never do so
DRAIN_S = 0.2  # after the end of a child, its pipes are closed even if others hold them open


class ReadPause:
    """A pause of PAUSE_S in reading a child's answers, so that they are read in batches.

    Attributes:
        output: what the child has printed meanwhile, perhaps after the answers that were held up.
    """

    def __init__(self, answers: asyncio.ReadTransport) -> None:
        self.output: Tail | None = Tail()
        self._answers: asyncio.ReadTransport | None = answers
        answers.pause_reading()
        asyncio.get_running_loop().call_later(PAUSE_S, self.end)

    def end(self) -> None:
        """Resume reading; may be called more than once."""
        answers = self._answers
        self._answers = None
        if answers is not None and not answers.is_closing():
            answers.resume_reading()
            asyncio.get_running_loop().call_later(PAUSE_S, self._forget_output)

    def _forget_output(self) -> None:
        self.output = None  # answers that come now were not held up


class ChildOwner(Protocol):
    """Is told about the events of a child."""

    mark_guard: MarkGuard

    def on_loaded(self, child: ChildProcess) -> None:
        """The child has imported the application and reported its functions."""
        ...

    def on_answered(self, child: ChildProcess, answers: Sequence[Answer]) -> None:
        """Attempts have ended, in this order."""
        ...

    def on_lingering(self, child: ChildProcess, held: HeldJob, report: Lingering) -> None:
        """An attempt has not succeeded, and the work that it has started is still running."""
        ...

    def on_spoiled(self, child: ChildProcess) -> None:
        """The child must get no more jobs."""
        ...

    def on_idle(self, child: ChildProcess) -> None:
        """The child has answered that no thread or program of it is working."""
        ...

    def on_run_read(self, held: HeldJob, read: RunRead) -> None:
        """A job has read the times of its late run."""
        ...

    def on_started(self, held: HeldJob) -> None:
        """A rate-limited job has started."""
        ...

    def on_advanced(self, held: HeldJob) -> None:
        """A job has reported its progress, set a checkpoint or made a durable call."""
        ...

    def on_progress(self, held: HeldJob, report: ProgressReport) -> None:
        """A job has reported its progress."""
        ...

    def on_flow_message(self, held: HeldJob, body: bytes) -> None:
        """A durable function has sent a message."""
        ...

    def on_log(self, held: HeldJob, chunk: LogChunk) -> None:
        """Output of a job has arrived, which the worker had requested."""
        ...

    def on_recalled(self, child: ChildProcess, jobs: list[HeldJob]) -> None:
        """The child will not finish these jobs, for reasons unrelated to them."""
        ...

    def on_died(self, child: ChildProcess, jobs: list[HeldJob], cause: str) -> None:
        """The child has ended or was killed; `jobs` were neither answered nor recalled."""
        ...


class ChildProcess(asyncio.SubprocessProtocol):
    """A child process; created by a `Launcher`.

    Attributes:
        concurrent: whether it runs several jobs at the same time.
        assigned: jobs and calls given and not answered, by run number, in order.
        busy_since_s: when the running job started or the last one ended, on the loop's clock.
        asked_s: when the child was last asked which jobs it has, on the clock of the event loop.
        ended: how many jobs it has answered.
        retiring: whether it is given no more jobs.
        functions: where each job function runs, by name; None until the application is loaded.
        application: everything the child reported about the application.
        killed_for: why the worker killed it; "" if it did not.
        not_loaded: why it could not import the application; "" if it could.
    """

    def __init__(
        self, owner: ChildOwner, echo: Echo, *, concurrent: bool, is_candidate: bool = False
    ) -> None:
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
        self.index = 0
        self.is_candidate = is_candidate
        """Whether it tries a new release; its owner is then not told of its start or its end."""
        self.is_extra = False
        """Whether it was started on demand, alongside a child that has the worker's release."""
        self.refused_functions: set[str] = set()
        """The functions whose jobs an extra child cannot run, because it has another release."""
        self._declaration_report: asyncio.Future[DeclarationReport] | None = None
        self.cause_of_death = ""
        self.is_overgrown = False
        """Whether it was killed for its memory, which any of its jobs may have taken."""
        self.output = Tail()
        """The last output since its last answer."""
        self.loop_watch = LoopWatch()
        self.is_spoiled = False
        """Whether it must be replaced, for what a job has left running or on request."""
        self._programs = OwnedPrograms(owner.mark_guard)
        self._after_stack: dict[int, Callable[[], None]] = {}
        self._owner = owner
        self._echo = echo
        self._frames = Frames()
        self._transport: asyncio.SubprocessTransport | None = None
        self._stdin: asyncio.WriteTransport | None = None
        self._unsent_messages: list[ToChild] = []
        self._pause: ReadPause | None = None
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
        index: int = 0,
        is_candidate: bool = False,
        skips_hooks: bool = False,
    ) -> ChildProcess:
        """Start a child; `owner.on_loaded` is called once it has imported the application."""
        loop = asyncio.get_running_loop()
        _, protocol = await loop.subprocess_exec(
            lambda: cls(owner, echo, concurrent=concurrent, is_candidate=is_candidate),
            *child_command(app, include, memory_bytes_max, logs_json),
            *(["--no-hooks"] if skips_hooks else []),
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
            env={**os.environ, PROCESS_INDEX: str(index)},
        )
        if sys.platform != "linux" and protocol.pid is not None:
            # On Linux, the kernel ends the child and its programs with this process.
            try:
                guard = Guard(-protocol.pid)
            except OSError:
                protocol.kill("its guard process could not be started")
                raise
            protocol._over.add_done_callback(lambda _: guard.dismiss())
        return protocol

    @property
    def pid(self) -> int | None:
        """The child's process ID; None before it has started and after it has ended."""
        if self._transport is None or self._over.done():
            return None
        return self._transport.get_pid()

    @property
    def is_ready(self) -> bool:
        """Whether the child can be given jobs."""
        return self.functions is not None and not self.retiring and not self._over.done()

    @property
    def is_unused(self) -> bool:
        """Whether it is ready, has had no job, and is not storing declarations."""
        return self.is_ready and not (self.assigned or self.ended or self._declaration_report)

    @property
    def is_busy_shared(self) -> bool:
        """Whether this is a shared child with work that a job still needs."""
        stops = (held.stop for held in self.assigned.values())
        return self.concurrent and not all(stop.has_only_unwanted_work for stop in stops)

    @property
    def head(self) -> HeldJob | None:
        """The running job of a child that runs one at a time."""
        return next(iter(self.assigned.values()), None)

    def call_of(self, run: int) -> HeldCall | None:
        """Return the call that has a member with this run; None if there is none."""
        calls = (held for held in self.assigned.values() if isinstance(held, HeldCall))
        return next((call for call in calls if call.member(run)), None)

    def begin(self, wanted: Configure) -> None:
        """Tell the child which kind of jobs it will run."""
        self.concurrent = wanted.concurrent
        self.send([wanted])

    def send(self, messages: Iterable[ToChild]) -> None:
        """Send messages; they are lost if the child has ended, which `owner.on_died` reports."""
        unsent_messages = self._unsent_messages
        self._unsent_messages = []
        data = b"".join(map(pack, (*unsent_messages, *messages)))
        if data and self._stdin is not None and not self._stdin.is_closing():
            self._stdin.write(data)

    def send_soon(self, message: ToChild) -> None:
        """Send a message in one write with the others of this turn of the event loop."""
        if not self._unsent_messages:
            asyncio.get_running_loop().call_soon(self.send, ())
        self._unsent_messages.append(message)

    def retire(self) -> None:
        """Let the child finish the jobs it was given, and then end."""
        self.retiring = True
        # The pipe stays open while it has jobs, which may still be cancelled or interrupted.
        if self.assigned:
            return
        if self._stdin is not None and not self._stdin.is_closing():
            self._stdin.close()
            kill_timer = asyncio.get_running_loop().call_later(
                EXIT_S, self.kill, "the child did not exit"
            )
            self._over.add_done_callback(lambda _: kill_timer.cancel())

    async def store_declarations(self, request: StoreDeclarations) -> DeclarationReport:
        """Wait for the child's report, or for its end. A cancellation does not stop the child."""
        report: asyncio.Future[DeclarationReport] = asyncio.Future()
        self._declaration_report = report
        self.send([request])
        await asyncio.wait((report, self._over), return_when=asyncio.FIRST_COMPLETED)
        if report.done():
            return report.result()
        return DeclarationReport(StoreResult.CRASHED, error=self.cause_of_death)

    def watch_loop(self, now_s: float) -> None:
        """Probe the child's event loop, or dump its stacks, if either is due."""
        action = self.loop_watch.step(now_s, self.assigned.values())
        if action is LoopAction.PROBE:
            self.send([Probe()])
        elif action is LoopAction.DUMP_STACKS:
            self.ask_for_stacks()

    def kill(self, reason: str) -> None:
        """Kill the child with its process group, and the programs of its unfinished attempts.

        `owner.on_died` is called afterwards.
        """
        self.retiring = True
        if self.pid is not None and self._transport is not None:
            self.killed_for = self.killed_for or reason
            self._signal_group(self.pid, signal.SIGKILL)
            with suppress(ProcessLookupError):  # it has ended, but its pipes are still open
                self._transport.kill()
            self._programs.kill()

    def terminate(self, reason: str) -> None:
        """Like `kill`, but programs that its jobs have started first get TERM and some time."""
        if self.killed_for:
            return
        if (pid := self.pid) is None:
            self.kill(reason)
            return
        self.retiring = True
        self.killed_for = reason
        loop = asyncio.get_running_loop()
        # Suspend the child first. If it exited, the kernel would kill its whole process group
        # before the programs had cleaned up.
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGSTOP)
        self._programs.terminate(except_group=pid)
        self._signal_group(pid, signal.SIGTERM)
        deadline_s = loop.time() + TERM_GRACE_S

        def kill_when_done() -> None:
            may_wait = self.pid is not None and loop.time() < deadline_s
            if may_wait and (self._programs.are_cleaning_up() or is_cleaning_up(pid)):
                loop.call_later(TERM_CHECK_S, kill_when_done)
            else:
                self.kill(reason)

        kill_when_done()

    def find_programs(self, table: ProcessTable) -> list[Process]:
        """Return the programs that `kill` would end together with the child."""
        return [] if self.pid is None else self._programs.find(table, self.pid)

    def _signal_group(self, pid: int, number: int) -> None:
        """Signal the processes started by its jobs, whether the child itself is alive or not."""
        # None is left, or the group does not exist yet; macOS refuses one that has only zombies.
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, number)

    def ask_for_stacks(self) -> None:
        """Have the child write the stacks of its threads to its standard error."""
        if self.pid is not None and self._transport is not None:
            with suppress(ProcessLookupError):
                self._transport.send_signal(signal.SIGUSR1)

    def capture_stack(self, held: HeldJob, then: Callable[[], None]) -> None:
        """Record a job's stack in `held.stop`, then call `then` if the job is still running."""
        loop = asyncio.get_running_loop()
        run = held.run

        def proceed() -> None:
            if self._after_stack.pop(run, None) and self.assigned.get(run) is held:
                then()

        def dump_stacks() -> None:  # without an answer, a library may be holding the GIL
            if run in self._after_stack and run in self.assigned:
                self.ask_for_stacks()
            loop.call_later(DUMP_S, proceed)

        if self.pid is None:  # the test kit has no process, and no time passes in it
            then()
        elif run not in self._after_stack:
            self._after_stack[run] = proceed
            self.send([RequestStack(run)])
            loop.call_later(STACK_S, dump_stacks)

    async def imported(self) -> None:
        """Wait until the child has imported the application or has ended."""
        await self._imported.wait()

    async def over(self) -> None:
        """Wait until the child process has ended."""
        await outlasting(self._over)

    # --- callbacks of asyncio ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport and the pipe to the child's standard input."""
        self._transport = cast(asyncio.SubprocessTransport, transport)
        stdin = self._transport.get_pipe_transport(0)
        self._stdin = cast(asyncio.WriteTransport, stdin)

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        """Echo the child's output, or decode and handle its messages."""
        output_during_pause = self._pause.output if self._pause else None
        if fd == _OUTPUT:
            self.output.add(data)
            if output_during_pause is not None:
                output_during_pause.add(data)
            self._echo.write(escaped_for(sys.stderr, data))
            return
        try:
            self._receive(data)
        except (FramingError, msgspec.MsgspecError) as error:
            self.kill(f"the child sent invalid data: {error}")
        self._pause = None
        # The delayed answers have cleared `output`, although it may be newer than they are.
        if output_during_pause is not None and not self.output.written:
            self.output = output_during_pause
        if self.retiring:
            self.retire()
        elif not self.concurrent and len(self.assigned) >= PAUSE_JOBS_MIN:
            self._pause_reading()

    def _pause_reading(self) -> None:
        assert self._transport is not None
        if self._transport.get_returncode() is None:
            answers = self._transport.get_pipe_transport(_ANSWERS)
            self._pause = ReadPause(cast(asyncio.ReadTransport, answers))

    def pipe_connection_lost(self, fd: int, exc: Exception | None) -> None:
        """Kill the child after DRAIN_S if it has closed its answer pipe but is still alive."""
        assert self._transport is not None
        if fd == _ANSWERS and self._transport.get_returncode() is None and not self.retiring:
            asyncio.get_running_loop().call_later(DRAIN_S, self.kill, "the child closed its pipes")

    def process_exited(self) -> None:
        """Kill the process group, and close the pipes soon; programs may hold them open."""
        assert self._transport is not None
        self._signal_group(self._transport.get_pid(), signal.SIGKILL)
        if self._pause is not None:
            self._pause.end()  # its last answers must be read before the pipes are closed
        asyncio.get_running_loop().call_later(DRAIN_S, self._close_pipes)

    def _close_pipes(self) -> None:
        if self._over.done():
            return
        assert self._transport is not None
        for fd in (_ANSWERS, _OUTPUT):
            pipe = self._transport.get_pipe_transport(fd)
            if pipe is not None:
                pipe.close()

    def connection_lost(self, exc: Exception | None) -> None:
        """Report the child's death, now that the process has ended and its pipes are empty."""
        self.retiring = True
        self._report_death(asyncio.get_running_loop().time() + KILL_WAIT_S)

    def _report_death(self, deadline_s: float) -> None:
        """Tell the owner once the programs have exited, because the jobs may then start again."""
        if self._over.done():
            return  # uvloop reports the end twice if the transport is closed before its pipes
        loop = asyncio.get_running_loop()
        if pids := self._programs.kill():
            if loop.time() < deadline_s:
                loop.call_later(TERM_CHECK_S, self._report_death, deadline_s)
                return
            log.warning("killed programs have not exited; their jobs may start again", pids=pids)
        self._programs.forget()
        assert self._transport is not None
        code = self._transport.get_returncode()
        self._transport.close()
        self._imported.set()
        self._over.set_result(None)
        jobs = list(self.assigned.values())
        self.assigned.clear()
        self.cause_of_death = self._describe_death(code)
        if not self.is_candidate:
            self._owner.on_died(self, jobs, self.cause_of_death)

    def _receive(self, data: bytes) -> None:
        """Handle messages in order; outcomes in a row are passed on together."""
        outcomes: list[Outcome] = []
        try:
            for message in map(from_child.decode, self._frames.feed(data)):
                if isinstance(message, Outcome):
                    outcomes.append(message)
                else:
                    self._on_outcomes(outcomes)
                    outcomes.clear()
                    self._take(message)
        finally:  # outcomes that preceded invalid data still count
            self._on_outcomes(outcomes)

    def _on_outcomes(self, outcomes: Sequence[Outcome]) -> None:
        """Match outcomes to assigned jobs and tell the owner; keep those of batch members."""
        answers: list[Answer] = []
        for outcome in outcomes:
            if (held := self.assigned.pop(outcome.run, None)) is not None:
                answers.append((held, outcome))
            elif (call := self.call_of(outcome.run)) is not None:  # not if this child was killed
                call.outcomes[outcome.run] = outcome
        if answers:
            self.ended += len(answers)
            self.busy_since_s = asyncio.get_running_loop().time()
            self.output.clear()
            self._owner.on_answered(self, answers)

    def _take(self, message: FromChild) -> None:
        """Handle one message from the child that is not an outcome."""
        if isinstance(message, JobEvent):
            if message.run in self.assigned:
                self._on_job_event(self.assigned[message.run], message)
            elif (call := self.call_of(message.run)) and (member := call.member(message.run)):
                self._on_job_event(member, message)
        elif isinstance(message, Lingering):
            self._on_lingering(message)
        elif isinstance(message, ProgramMark):
            self._programs.update(message.mark, is_owned=message.is_owned, program=message.program)
        elif isinstance(message, Spoiled) and message.is_requested:
            self.is_spoiled = True
        elif isinstance(message, Spoiled):
            self._owner.on_spoiled(self)
        elif isinstance(message, Idle):
            self._owner.on_idle(self)
        elif isinstance(message, Probed):
            self.loop_watch.answered(self.assigned.get(message.run), message.line)
        elif isinstance(message, Recalled):
            jobs = [self.assigned.pop(run) for run in message.runs if run in self.assigned]
            self._owner.on_recalled(self, jobs)
            self._fail_lost_attempts(message)
        else:
            self._on_start_message(message)

    def _on_start_message(self, message: FromChild) -> None:
        """Handle a message that comes before the child's first job."""
        if isinstance(message, Loaded):
            self.functions = message.functions
            self.application = message
            self._imported.set()
            if not self.is_candidate:
                self._owner.on_loaded(self)
        elif isinstance(message, NotLoaded):
            self.not_loaded = message.why
        elif isinstance(message, DeclarationReport) and self._declaration_report is not None:
            self._declaration_report.set_result(message)
            self._declaration_report = None

    def _on_lingering(self, message: Lingering) -> None:
        held = self.assigned.get(message.outcome.run)
        if held is not None and not held.stop.kill_cause:
            self._owner.on_lingering(self, held, message)

    def _on_job_event(self, held: HeldJob, event: JobEvent) -> None:
        """Handle an event of a running job, and record whether it counts as progress."""
        if isinstance(event, Waiting):
            held.note_wait(has_ended=event.has_ended)
            for job in jobs_of(held):  # the wait may be shorter than a tick of `progress_watch`
                job.count_progress()
            return
        is_waiting = isinstance(event, ProgressReport) and event.code == cause_codes.WAITING_FOR_JOB
        is_repeated = event == held.last_report  # as by a loop that polls something that hangs
        if isinstance(event, FromFlow) and held.job.name in self.application.progress_timeouts_ms:
            # While one step hangs, other tasks keep polling for their signals and jobs.
            is_waiting = isinstance(decode_question(event.body).request, Peek | Collect)
        if not (is_waiting or is_repeated or isinstance(event, Started | LogChunk | Stack)):
            self._owner.on_advanced(held)
        if isinstance(event, FromFlow):
            self._owner.on_flow_message(held, event.body)
        elif isinstance(event, ProgressReport):
            held.note_report(event)
            self._owner.on_progress(held, event)
        elif isinstance(event, Started):
            self._owner.on_started(held)
        elif isinstance(event, RunRead):
            self._owner.on_run_read(held, event)
        elif isinstance(event, LogChunk):
            self._owner.on_log(held, event)
        elif isinstance(event, SpawnPage):
            held.add_spawn_page(event.page)
        elif isinstance(event, Stack):
            held.stop.stack = event.text
            self._after_stack.get(held.run, lambda: None)()
        else:
            held.note_checkpoint(event.position)

    def _fail_lost_attempts(self, recalled: Recalled) -> None:
        """Fail attempts that the child has received but no longer has: their outcome was lost."""
        for run in sorted(self.assigned.keys() - recalled.left):
            if run <= recalled.last:
                failure = Failed(run, 0, "the child process lost the job and its outcome")
                self._owner.on_answered(self, [(self.assigned.pop(run), failure)])

    def _describe_death(self, code: int | None) -> str:
        """Return why the child ended, from its import error, kill reason or exit code."""
        if reason := self.not_loaded or self.killed_for:
            return reason
        if code is not None and code < 0:
            name = _signal_name(-code)
            hint = ", probably by the system because memory was short" if name == "SIGKILL" else ""
            return f"child process killed by {name}{hint}"
        return f"child process exited with code {code}"


def find_child(children: Sequence[ChildProcess], held: HeldJob) -> ChildProcess | None:
    """Return the child that has a job, a call or a member of a call."""
    for child in children:
        if child.assigned.get(held.run) is held:
            return child
        is_batched = held.job.name in child.application.batches
        if is_batched and (call := child.call_of(held.run)) and call.member(held.run) is held:
            return child
    return None


def child_command(
    app: str, include: Iterable[str], memory_bytes_max: int, logs_json: bool
) -> list[str]:
    """Return the command line of a child of this process."""
    command = [sys.executable, "-m", "coord.workers.child", str(os.getpid()), app]
    command.append(",".join(include))
    if memory_bytes_max:
        command.append(str(memory_bytes_max))
    if logs_json:
        command.append("--json")
    return command


def last_output(child: ChildProcess) -> str:
    """Return the last output of a child since its last answer, if that may be stored."""
    return "" if child.application.covers_output else child.output.text()


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"  # real-time signals have no names
