"""Shows coord and its tests another system than the Linux that they run on.

    MASK=darwin PYTHONPATH=tests/platforms/mask coord up      # or MASK=win32

Libraries see the real system, as they know the others themselves. With MASK_SLEEP_S, the signal
PROF makes a process find that its Mac has slept for so many seconds.

`make test-macos` runs `make test` under this mask, and `make types-macos` checks the types. Only a
real Mac can show the following:

- kqueue, also inside asyncio and uvloop; `F_FULLFSYNC`; the limit of open files; processes that
  exit with their parent. Run `make bytecode && .venv/bin/pytest tests/platforms tests/transport`.
- The clock and its alarm during sleep. Run `coord lock --ttl 10 door -- sleep 600`, and close the
  lid for a minute. It must report immediately that the lock was lost.
- The cost of a durable write. Run `coord bench put --clients 1`, with and without
  `--unsafe-no-fsync`.
"""

import builtins
import errno
import io
import os
import select
import signal
import socket
import sys
import time

SYSTEM = os.environ.get("MASK", "")
LINUX_ONLY = {
    os: "eventfd EFD_ fdatasync posix_fallocate posix_fadvise RWF_ pidfd_ sched_getaffinity "
    "sched_setaffinity O_PATH O_TMPFILE O_NOATIME memfd_ pipe2 splice timerfd_ unshare setns",
    select: "epoll EPOLL",
    signal: "SIGRTM sigtimedwait sigwaitinfo SIGPWR pidfd_",
    socket: "SO_PEERCRED TCP_USER_TIMEOUT TCP_KEEPIDLE TCP_QUICKACK TCP_CORK TCP_INFO SOCK_NONB",
    time: "CLOCK_BOOTTIME CLOCK_TAI pthread_getcpuclockid",
}
"""The starts of names, by module."""
UNIX_ONLY = {
    os: "fork register_at_fork getuid geteuid getgroups killpg pread pwrite sysconf O_CLOEXEC "
    "O_DIRECTORY O_NONBLOCK setpgid sched_ statvfs fstatvfs uname",
    select: "poll POLL PIPE_BUF",
    signal: "SIGKILL SIGHUP SIGQUIT SIGUSR SIGSTOP SIGCONT SIGCHLD SIGALRM SIGPIPE pthread_",
    socket: "AF_UNIX",
    time: "clock_gettime CLOCK_ tzset",
}
NOT_ON_WINDOWS = {"fcntl", "grp", "pwd", "resource", "termios", "tty", "uvloop"}
FILES_MAX = 10_240
PATH_BYTES_MAX = 103


def is_ours():
    """Whether the caller of the caller is coord or a test, perhaps through pathlib and the like."""
    frame = sys._getframe(1).f_back
    while frame and frame.f_globals.get("__name__", "").startswith(("pathlib", "genericpath")):
        frame = frame.f_back
    name = frame and (frame.f_globals.get("__package__") or frame.f_globals.get("__name__"))
    return str(name).partition(".")[0] in ("coord", "tests")


def mask(module, starts, **shown):
    """Hide from our code the names of a module that start so, and show it others."""
    real = vars(module)

    def masked(name):
        def get(_):
            names = shown if is_ours() else real
            if name not in names:
                raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
            return names[name]

        return property(get)

    def put(_, name, value):
        real[name] = value

    names = [name for name in real if name.startswith(tuple(starts.split()))]
    members = {name: masked(name) for name in (*names, *shown)}
    module.__class__ = type("Masked", (type(module),), {**members, "__setattr__": put})


def platform(name):
    if name != "platform":
        raise AttributeError(f"module 'sys' has no attribute {name!r}")
    return SYSTEM if is_ours() else "linux"


def replace(owner, name):
    """Decorate a function that our code calls instead, with the real one as first argument."""
    real = getattr(owner, name)

    def decorate(function):
        def call(*args, **options):
            return function(real, *args, **options) if is_ours() else real(*args, **options)

        setattr(owner, name, call)
        for supported in (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks):
            if real in supported:
                supported.add(call)
        return function

    return decorate


def without_proc(real, *args, **options):
    if args and isinstance(args[0], str | bytes | os.PathLike):
        path = os.fsdecode(args[0]) + "/"
        if path.startswith(("/proc/", "/sys/", "/dev/shm/")):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), args[0])
    return real(*args, **options)


def at_address(real, self, address):
    if self.family == 1:  # AF_UNIX
        if len(os.fsencode(address)) > PATH_BYTES_MAX:
            raise OSError("AF_UNIX path too long")
        if os.fsencode(address).startswith(b"\0"):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    return real(self, address)


def as_macos():
    import fcntl
    import resource
    import termios

    import masked_kqueue

    for module, starts in LINUX_ONLY.items():
        mask(module, starts, **(masked_kqueue.NAMES if module is select else {}))
    mask(fcntl, "F_SETSIG F_GETPIPE F_SETPIPE", F_FULLFSYNC=51)
    for name in ("bind", "connect", "connect_ex"):
        replace(socket.socket, name)(at_address)

    @replace(fcntl, "fcntl")
    def control(real, fd, command, *rest):
        return os.fsync(fd) if command == 51 else real(fd, command, *rest)

    @replace(socket.socket, "getsockopt")
    def option(real, self, level, name, *size):
        if (level, name) == (socket.SOL_SOCKET, 0x1024):  # SO_NWRITE
            return fcntl.ioctl(self, termios.TIOCOUTQ, bytes(*size))
        return real(self, level, name, *size)

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft > FILES_MAX:
        resource.setrlimit(resource.RLIMIT_NOFILE, (256, hard))  # as in a new terminal

    @replace(resource, "setrlimit")
    def set_limit(real, kind, limits):
        if kind == resource.RLIMIT_NOFILE and not 0 <= limits[0] <= FILES_MAX:
            raise ValueError("current limit exceeds maximum limit")
        if kind == resource.RLIMIT_AS:
            raise ValueError("current limit exceeds maximum limit")
        real(kind, limits)

    def read_clock(clock, real=time.clock_gettime):
        return masked_kqueue.continuous_s() if clock == time.CLOCK_MONOTONIC_RAW else real(clock)

    time.clock_gettime = read_clock
    if slept_s := float(os.environ.get("MASK_SLEEP_S", 0)):
        signal.signal(signal.SIGPROF, lambda *_: masked_kqueue.sleep_machine(slept_s))


def as_windows():
    import asyncio

    for name in ("add_signal_handler", "remove_signal_handler"):
        setattr(asyncio.SelectorEventLoop, name, getattr(asyncio.AbstractEventLoop, name))

    class Proactor(asyncio.SelectorEventLoop):
        add_reader = asyncio.AbstractEventLoop.add_reader

    asyncio.new_event_loop = asyncio.events.new_event_loop = Proactor
    for module in LINUX_ONLY:
        mask(module, f"{LINUX_ONLY[module]} {UNIX_ONLY[module]}")

    @replace(builtins, "__import__")
    def load(real, name, *args, **options):
        if name in NOT_ON_WINDOWS:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)
        return real(name, *args, **options)


if SYSTEM:
    {"darwin": as_macos, "win32": as_windows}[SYSTEM]()
    for _owner, _name in ((builtins, "open"), (io, "open"), (os, "listdir"), (os, "stat")):
        replace(_owner, _name)(without_proc)
    del sys.platform  # not by `mask`, because new modules get the class of `sys`
    sys.__getattr__ = platform
