"""A child process of a worker: imports the application, then runs jobs, one by one or concurrently.

Started as `python -m coord.workers.child PARENT_PID APP MODULE,... [MEMORY_BYTES_MAX] [--json]`.
Jobs arrive on standard input. Answers are written to the original standard output, and the output
of jobs goes to standard error. An exception in a job is an answer, too. When the pipe closes, the
process ends. With `--fork-server`, it only imports the application, and its forks do the rest. With
`--template`, they also import it. With `--no-hooks`, it skips `around_process`, to check an import.
"""

import gc

if __name__ == "__main__":
    gc.disable()  # until `main`: collections would find nothing among coord's own modules

import atexit
import faulthandler
import logging
import os
import resource
import signal
import sys
from collections.abc import Iterable
from contextlib import ExitStack, closing, nullcontext
from functools import partial
from types import FrameType
from typing import NoReturn

import msgspec

from coord.process.one_release import refuse_other_releases
from coord.process.parent_death import die_with_parent
from coord.workers.app.app import App
from coord.workers.app.eager_imports import import_for_plain_jobs
from coord.workers.app.load import load_app
from coord.workers.child.background_work import has_background_work
from coord.workers.child.breakpoints import explain_breakpoints
from coord.workers.child.capture import JobLogs, StandardStreams
from coord.workers.child.channel import Channel
from coord.workers.child.concurrent import serve_concurrently
from coord.workers.child.crash_stacks import show_crash_stacks
from coord.workers.child.declarations import DeclarationWriter
from coord.workers.child.exception_text import import_failure, reuse_thread
from coord.workers.child.fork_server import run_program, serve_forks
from coord.workers.child.inheritance import Inheritance
from coord.workers.child.job_functions import loaded
from coord.workers.child.loaded_code import describe_code
from coord.workers.child.log_lines import JobLogHandler
from coord.workers.child.process import (
    ProcessState,
    address_space_bytes,
    reset_signals_in_forks,
    rss_bytes,
)
from coord.workers.child.program_output import capture_programs
from coord.workers.child.programs import (
    last_term,
    lead_group,
    note_terminated_programs,
    terminate_programs,
)
from coord.workers.child.relay_description import describe_relays
from coord.workers.child.sequential import ReusedLoop, SequentialRunner
from coord.workers.child.started_work import Host
from coord.workers.child.template import serve_as_template
from coord.workers.child.work_tracking import WorkTracker
from coord.workers.child_protocol import (
    PROCESS_INDEX,
    PROGRAM_INDEX,
    Configure,
    NotLoaded,
    sendable,
)
from coord.workers.functions.hooks import (
    Hooks,
    enter_process,
    process_index_was_read,
    replace_process,
)

import_for_plain_jobs()  # here, so that the spare of a worker has them before it is forked

NOT_LOADED = 3
"""Exit code if the application could not be imported."""


def main(arguments: list[str]) -> None:
    """Serve jobs until the worker closes the pipe."""
    gc.freeze()
    gc.enable()
    refuse_other_releases(replace_process)  # the job is then retried in a child of the new release
    parent_pid, app, include, *memory_limit = (
        argument for argument in arguments if not argument.startswith("--")
    )
    die_with_parent(int(parent_pid), signal.SIGKILL)
    if "--template" in arguments:
        serve_as_template()
        die_with_parent(int(parent_pid), signal.SIGKILL)  # forks do not inherit that
    lead_group()
    # These signals may come from anywhere; only the worker decides what happens to a job. They get
    # a handler that does nothing, because programs started by jobs would inherit an ignored signal.
    # An alarm may be left over from an earlier job.
    for signal_number in (signal.SIGINT, signal.SIGTERM, signal.SIGALRM):
        signal.signal(signal_number, _ignore_signal)
    reset_signals_in_forks()
    explain_breakpoints()
    channel = Channel(os.dup(sys.stdin.fileno()), os.dup(sys.stdout.fileno()))
    signal.signal(signal.SIGTERM, last_term.note)
    logs = JobLogs(as_json="--json" in arguments)
    streams = _redirect_standard_streams(logs)
    atexit.register(terminate_programs)  # runs last: libraries first end their own processes
    inheritance = Inheritance() if "--fork-server" in arguments else None
    with inheritance.recording() if inheritance else nullcontext():
        functions = _load_app_or_exit(app, include, channel)
    code = describe_code([app.partition(":")[0], *functions.include, *include.split(",")])
    if not logging.getLogger().handlers:
        handler = JobLogHandler(logs.fields, logs.write, as_json=logs.as_json)
        logging.basicConfig(level=logging.INFO, handlers=[handler])
    relay = describe_relays(functions)  # before the hooks, which a relay does not run
    if inheritance:
        _continue_in_forks(channel, streams, inheritance)
    inherited_bytes = rss_bytes() if inheritance else 0
    channel.on_store_request = DeclarationWriter(functions, channel).start
    hooks = () if "--no-hooks" in arguments else functions.hooks
    with closing(ReusedLoop()) as loop, _enter_process_hooks(hooks, loop, channel):
        if memory_limit:
            _limit_memory(int(memory_limit[0]), app, channel)
        loaded_message = loaded(functions)
        gc.collect()
        gc.freeze()  # imported modules stay, so the garbage collector need not scan them
        uses_index = process_index_was_read.is_set()
        channel.send(
            msgspec.structs.replace(
                loaded_message,
                rss_bytes=rss_bytes(),
                inherited_bytes=inherited_bytes,
                uses_index=uses_index,
                relay=relay,
                code=code,
            )
        )
        config = channel.first()
        if isinstance(config, Configure):
            state = ProcessState(logs, streams)
            state.preserve_import_effects()
            reuse_thread()
            capture_programs(logs)
            note_terminated_programs(logs)
            host = Host(channel.send, config.grace_ms, lambda: len(logs.running()) == 1)
            app_module = app.partition(":")[0]
            tracker = WorkTracker(app_module, host)
            tracker.install()
            loop.prepare = tracker.track_tasks
            if config.concurrent:
                serve_concurrently(functions, channel, config, state, loop.get())
            else:
                has_work = partial(has_background_work, app_module)
                SequentialRunner(functions, channel, config, state, loop, has_work).serve()
    sys.stdout.flush()


def _continue_in_forks(
    channel: Channel, streams: StandardStreams, inheritance: Inheritance
) -> None:
    """Act as a fork server; return only in the forks, each set up as an ordinary child."""
    sys.stdout.flush()
    if hazard := next(inheritance.hazards(), ""):
        reason = f"the import has {hazard}; do that in the hook around_process"
        channel.send(NotLoaded(sendable(reason)))
        inheritance.delete_folders()
        os._exit(NOT_LOADED)  # without waiting for those threads
    server_pid = os.getpid()
    jobs_fd, answers_fd, output_fd = pipes = serve_forks(channel)
    die_with_parent(server_pid, signal.SIGKILL)
    lead_group()
    channel.redirect(jobs_fd, answers_fd)
    streams.redirect(output_fd)
    for fd in pipes:
        os.close(fd)
    inheritance.separate()
    if int(os.environ[PROCESS_INDEX]) == PROGRAM_INDEX:
        run_program(os.dup(channel.fileno()))


def _ignore_signal(number: int, frame: FrameType | None) -> None:
    """Ignore a signal."""


def _limit_memory(limit_bytes: int, app: str, channel: Channel) -> None:
    """Limit the address space; exit if the application alone exceeds the limit."""
    used_bytes = address_space_bytes()
    if used_bytes > limit_bytes:
        reason = f"{app} alone takes {used_bytes} bytes of memory, but the limit is {limit_bytes}"
        _exit_not_loaded(channel, reason)
    resource.setrlimit(resource.RLIMIT_AS, (limit_bytes, limit_bytes))


def _redirect_standard_streams(logs: JobLogs) -> StandardStreams:
    """Separate the standard streams of jobs from the pipes to the worker."""
    devnull_fd = os.open(os.devnull, os.O_RDONLY)
    os.dup2(devnull_fd, 0)
    os.close(devnull_fd)
    show_crash_stacks()
    faulthandler.register(signal.SIGUSR1, file=sys.stderr, all_threads=True)
    return StandardStreams(logs)


def _load_app_or_exit(app: str, include: str, channel: Channel) -> App:
    """Import the application and the comma-separated `include` modules; exit on failure."""
    sys.path.insert(0, "")  # like `python -m`, so that applications in the current folder are found
    try:
        loaded = load_app(app, filter(None, include.split(",")))
        loaded._prepare_for_worker()
        return loaded
    except Exception as error:  # noqa: BLE001 - importing user code may raise anything
        _exit_not_loaded(channel, *import_failure(error))


def _enter_process_hooks(hooks: Iterable[Hooks], loop: ReusedLoop, channel: Channel) -> ExitStack:
    """Enter the `around_process` hooks and return their exit stack; exit if one fails."""
    try:
        return enter_process(hooks, loop.run)
    except Exception as error:  # noqa: BLE001 - hooks may raise anything
        reason, trace = import_failure(error)
        _exit_not_loaded(channel, f"its hook around_process failed: {reason}", trace)


def _exit_not_loaded(channel: Channel, reason: str, trace: str = "") -> NoReturn:
    """Tell the worker why the application could not be loaded, and exit with NOT_LOADED."""
    sys.stderr.write(trace or f"{reason}\n")
    channel.send(NotLoaded(sendable(reason)))
    sys.exit(NOT_LOADED)


if __name__ == "__main__":
    main(sys.argv[1:])
