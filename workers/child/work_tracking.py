"""Records which attempt starts each thread, task, pool call and program; see `started_work`.

An attempt owns its calls in pools, its programs, and the threads, tasks and forks that the code of
the application starts. Daemon threads, and what libraries start for themselves, usually serve the
whole process and never end. No attempt owns those.

Python has no hooks for these events, so this module wraps functions of the standard library.
"""

import asyncio
import ctypes
import functools
import inspect
import multiprocessing.pool
import os
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable, Mapping
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from itertools import takewhile
from multiprocessing.process import BaseProcess
from types import FrameType
from typing import Any, cast
from weakref import WeakSet

from coord.client.config import embedded
from coord.process.process_table import MARK_VARIABLE
from coord.workers.child.capture import current
from coord.workers.child.given_up_work import track_giving_up
from coord.workers.child.patching import wrap
from coord.workers.child.pool_backlog import note_pool
from coord.workers.child.started_programs import Starter
from coord.workers.child.started_work import Activity, Host, StartedWork
from coord.workers.child_protocol import Tail, step_log
from coord.workers.flows.source import is_installed

_INTERMEDIARIES = ("asyncio.", "coord.workers.flows.asyncio_hooks", "sentry_sdk.integrations.")
"""The modules that start threads and tasks on behalf of their callers."""
_LOOP_CALLBACK = asyncio.Handle._run.__code__
_GATHER = asyncio.gather.__code__
_C_ENVIRONMENT: Any = ctypes.POINTER(ctypes.c_char_p).in_dll(ctypes.CDLL(None), "environ")
# The position of `env` among the arguments after `self`.
_ENV_POSITION = list(inspect.signature(subprocess.Popen.__init__).parameters).index("env") - 1

Original = Callable[..., Any]


class WorkTracker:
    """Assigns new work in this process to the attempt that starts it."""

    def __init__(self, module: str, host: Host) -> None:
        """Prepare to track; `module` is the module of the application."""
        self._module = module
        self._host = host
        self._pid = os.getpid()
        self._creation_lock = threading.RLock()
        self._library_tasks: WeakSet[asyncio.Task[Any]] = WeakSet()

    def install(self) -> None:
        """Track everything except tasks from now on."""
        track_giving_up()
        wrap(threading.Thread, "start", self._start_thread)
        wrap(ThreadPoolExecutor, "submit", self._submit)
        wrap(ProcessPoolExecutor, "submit", self._submit)
        wrap(multiprocessing.pool.ApplyResult, "__init__", self._create_pool_result)
        wrap(multiprocessing.pool.IMapIterator, "__init__", self._create_pool_result)
        wrap(subprocess.Popen, "__init__", self._start_program)
        wrap(BaseProcess, "start", self._start_process)
        for name in ("posix_spawn", "posix_spawnp"):
            wrap(os, name, self._spawn)
        for name in ("fork", "forkpty"):
            wrap(os, name, self._fork)
        if (uvloop := sys.modules.get("uvloop")) is not None:  # it does not use `subprocess`
            for name in ("subprocess_exec", "subprocess_shell"):
                wrap(uvloop.Loop, name, self._start_uvloop_program)

    def track_tasks(self, loop: asyncio.AbstractEventLoop) -> None:
        """Track the tasks of an event loop from now on."""
        loop.set_task_factory(functools.partial(self._create_task, loop.get_task_factory()))

    def _find_owner(self) -> StartedWork | None:
        """Return the work of the calling step or job, or None if no attempt is calling."""
        job, step = _calling_logs()
        if job is None or job.is_released or os.getpid() != self._pid:
            return None
        if step is not None and step.is_released:
            return None
        with self._creation_lock:
            job.work = job.work or StartedWork(self._host)
            if step is not None and step.work is None:
                step.work = StartedWork(self._host, cast("StartedWork", job.work))
        return cast("StartedWork", (step or job).work)

    # --- threads, pools and tasks ---

    def _start_thread(self, start: Original, thread: Any, /, *args: Any, **kwargs: Any) -> None:
        """Wrap `Thread.start` to assign the application's threads to the calling attempt."""
        if not is_installed(_call_chain(sys._getframe(2))[-1], self._module):
            thread._coord_logs = _calling_logs()  # threads do not inherit context variables
            if not thread.daemon and (owner := self._find_owner()):
                owner.add(thread, threading.Thread.is_alive, Activity.BACKGROUND)
        start(thread, *args, **kwargs)

    def _submit(
        self, submit: Original, pool: object, call: Original, /, *args: Any, **kwargs: Any
    ) -> object:
        """Wrap `Executor.submit` to assign the call to the calling attempt."""
        job, step = _calling_logs()
        if job is not None and not _pickles_calls(pool):
            call = functools.partial(_call_for, job, step, call)
        future = submit(pool, call, *args, **kwargs)
        if owner := self._find_owner():
            note_pool(future, pool)
            owner.add(future, _is_pending, Activity.POOL_CALL)
        return future

    def _create_pool_result(
        self, create: Original, result: object, /, *args: Any, **kwargs: Any
    ) -> None:
        """Wrap the constructor of a `multiprocessing` result to track its call."""
        create(result, *args, **kwargs)
        if owner := self._find_owner():
            owner.add(result, _is_pending_in_pool, Activity.POOL_CALL)

    def _create_task(
        self, factory: Original | None, loop: Any, coroutine: Any, **options: Any
    ) -> Any:
        """Create a task, and assign it to the calling attempt unless a library owns it."""
        if factory is None:
            task = asyncio.Task(coroutine, loop=loop, **options)
        else:
            task = factory(loop, coroutine, **options)
        if current.get() is None:
            return task
        chain = _call_chain(sys._getframe(1))
        if _module_of(chain[-1]).startswith("coord.workers.child."):  # it runs the job itself
            return task
        is_gathered = any(frame.f_code is _GATHER for frame in chain)
        is_awaited_by_job = is_gathered and asyncio.current_task(loop) not in self._library_tasks
        if is_installed(chain[-1], self._module) and not is_awaited_by_job:
            self._library_tasks.add(task)
        elif owner := self._find_owner():
            owner.add(task, _is_pending, Activity.GATHERED if is_gathered else Activity.BACKGROUND)
        return task

    # --- programs ---

    def _start_program(self, create: Original, program: Any, /, *args: Any, **kwargs: Any) -> None:
        """Wrap `Popen.__init__` to mark the program and assign it to the calling attempt."""
        is_shared = _module_of(sys._getframe(2)) == embedded.__name__  # all programs use that store
        owner = None if is_shared else self._find_owner()
        arguments = list(args)
        if owner and len(arguments) > _ENV_POSITION:
            arguments[_ENV_POSITION] = _add_mark(arguments[_ENV_POSITION], owner)
        elif owner:
            kwargs["env"] = _add_mark(kwargs.get("env"), owner)
        create(program, *arguments, **kwargs)
        if owner:
            owner.programs.add(program.pid, program, self._find_starter(sys._getframe(2)))

    def _find_starter(self, frame: FrameType) -> Starter:
        """Describe the callers outside the standard library, up to the job's function."""
        starter = Starter(is_library=False, namespaces=[])
        for caller, _ in traceback.walk_stack(frame):
            package = _module_of(caller).partition(".")[0]
            if package == "coord":
                break
            if package in sys.stdlib_module_names:
                continue
            if not is_installed(caller, self._module):
                starter.namespaces.append(caller.f_globals)
            elif not starter.namespaces:
                starter.is_library = True
        return starter

    async def _start_uvloop_program(self, start: Original, /, *args: Any, **kwargs: Any) -> object:
        if owner := self._find_owner():
            kwargs["env"] = _add_mark(kwargs.get("env"), owner)
        transport, protocol = await start(*args, **kwargs)
        if owner:
            owner.programs.add(transport.get_pid())
        return transport, protocol

    def _spawn(self, spawn: Original, path: Any, argv: Any, env: Any, /, **kwargs: Any) -> int:
        """Wrap `os.posix_spawn` to mark the program and assign it to the calling attempt."""
        owner = self._find_owner()
        pid: int = spawn(path, argv, _add_mark(env, owner) if owner else env, **kwargs)
        if owner:
            owner.programs.add(pid)
        return pid

    def _start_process(self, start: Original, process: Any) -> None:
        """Wrap `Process.start` to assign the application's processes to the calling attempt."""
        start(process)
        if not is_installed(sys._getframe(2), self._module) and (owner := self._find_owner()):
            owner.programs.mark()
            owner.programs.add(process.pid)

    def _fork(self, fork: Original) -> object:
        """Wrap `os.fork` to assign the fork to the calling attempt, unless a library owns it."""
        caller = sys._getframe(2)
        starts_program = _module_of(caller) in ("os", "pty")
        owner = (
            self._find_owner() if starts_program or not is_installed(caller, self._module) else None
        )
        if owner is None:
            return fork()
        mark = owner.programs.mark()
        result = fork()
        if os.getpid() == self._pid:
            owner.programs.add(result if isinstance(result, int) else result[0])
        else:
            os.environ[MARK_VARIABLE] = mark
        return result


def _calling_logs() -> tuple[Tail | None, Tail | None]:
    """Return the logs of the job and of the step for which the caller works."""
    if (job := current.get()) is not None:
        return job, step_log.get()
    return getattr(threading.current_thread(), "_coord_logs", (None, None))


def _call_chain(frame: FrameType) -> list[FrameType]:
    """Return a frame and its callers, up to the first one that acts on its own behalf."""
    chain = [frame]
    while _module_of(frame).startswith(_INTERMEDIARIES) and frame.f_code is not _LOOP_CALLBACK:
        if frame.f_back is None:
            break
        frame = frame.f_back
        chain.append(frame)
    return chain


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _add_mark(environment: Mapping[Any, Any] | None, owner: StartedWork) -> dict[Any, Any]:
    """Return a copy of `environment` (or the inherited one) with the owner's mark added.

    The mark is an environment variable that identifies the attempt which started a subprocess.
    """
    variables = _inherited_environment() if environment is None else environment
    return {**variables, MARK_VARIABLE: owner.programs.mark()}


def _inherited_environment() -> dict[str, str]:
    """Return what a program inherits. `os.environ` lacks what `putenv` and native code have set."""
    variables = {}
    for entry in takewhile(lambda entry: entry is not None, _C_ENVIRONMENT):
        name, _, value = os.fsdecode(entry).partition("=")
        if name:
            variables[name] = value
    return variables


def _is_pending(future: Any) -> bool:
    return not future.done()


def _is_pending_in_pool(result: Any) -> bool:
    pool = result._pool
    if pool is None or result._job not in result._cache:
        return False
    # A terminated pool never completes its results, but its threads finish their current calls.
    return pool._state != "TERMINATE" or any(worker.is_alive() for worker in pool._pool)


def _pickles_calls(pool: object) -> bool:
    module = sys.modules.get("concurrent.futures.interpreter")  # since Python 3.14
    return isinstance(pool, (ProcessPoolExecutor, getattr(module, "InterpreterPoolExecutor", ())))


def _call_for(job: Tail, step: Tail | None, call: Original, /, *args: Any, **kwargs: Any) -> Any:
    """Make a call in a pool, so that its output and its own work belong to a job and step."""
    # Not in a copy of the job's context, which would hide what the pool's initializer has set.
    job_token = current.set(job)
    step_token = step_log.set(step)
    try:
        return call(*args, **kwargs)
    finally:
        step_log.reset(step_token)
        current.reset(job_token)
