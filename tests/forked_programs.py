"""Forks the programs that tests start most often, because their imports take most of their time.

A fork server imports one program, and `subprocess.Popen` asks it for a fork. The fork gets the
arguments, environment, folder and streams of the call, and the caller adopts it. A call that a
fork cannot imitate starts a new interpreter as usual.

Forks keep their server's hash seed, and its command line in `ps`. Mark a test with `real_start` if
that matters, or if it tests how a program starts.

A `conftest.py` enables forks for its folder by importing the two pytest hooks. As a program, this
file is a fork server, and its standard input is a socket.
"""

import atexit
import gc
import importlib
import inspect
import json
import os
import runpy
import socket
import sys
import threading
from contextlib import suppress
from pathlib import Path
from subprocess import PIPE, STDOUT, Popen

from coord.process.orphans import adopting_orphans

ROOT = Path(__file__).parents[1]
CHILD = "coord.workers.child"
# The forked commands, with the large modules that they import only while they run.
COMMANDS = {
    "console": ["coord.workers.console.server"],
    "doctor": [],
    "get": [],
    "job": [],
    "put": [],
    "serve": ["coord.node.serve"],
    "status": [],
    "up": ["coord.node.serve", "coord.node.server.monitoring"],  # for its members
    "worker": [],
}
REQUEST_BYTES_MAX = 200_000
# These are read when Python starts, so a call that changes one needs a new interpreter.
AT_START = ("PYTHON", "LANG", "LC_", "LD_", "TZ", "FAKETIME")
UNSUPPORTED_OPTIONS = ("executable", "preexec_fn", "pass_fds", "shell", "uid", "gid", "gids")

_start_normally = Popen._execute_child
_environment = dict(os.environ)
_servers = {}
_lock = threading.Lock()


def pytest_runtest_setup(item):
    if sys.platform == "linux" and not item.get_closest_marker("real_start"):
        _enable_forks()


def pytest_runtest_teardown():
    _disable_forks()


def _enable_forks():
    Popen._execute_child = _start


def _disable_forks():
    Popen._execute_child = _start_normally


os.register_at_fork(after_in_child=_disable_forks)  # only the servers' parent can adopt their forks


def _start(popen, *arguments):
    """Replaces the method of `Popen` that creates the process."""
    call = inspect.signature(_start_normally).bind(popen, *arguments).arguments
    pid = _try_fork(call)
    if pid is None:
        _start_normally(popen, *arguments)
        return
    popen.pid = pid
    popen._child_created = True
    pipes = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
    popen._close_pipe_fds(*(call[name] for name in pipes))


def _try_fork(call):
    """Return the ID of a fork that runs the call, or None if it needs a new interpreter."""
    program = _program_of(call["args"])
    if program is None or any(call[option] for option in UNSUPPORTED_OPTIONS):
        return None
    if call["umask"] != -1 or call["process_group"] != -1:
        return None
    variables = os.environ if call["env"] is None else call["env"]
    environment = {name: os.fsdecode(value) for name, value in variables.items()}
    given_streams = (call["p2cread"], call["c2pwrite"], call["errwrite"])
    streams = [standard if fd == -1 else fd for standard, fd in enumerate(given_streams)]
    if _read_at_start(environment) != _read_at_start(_environment) or any(map(os.isatty, streams)):
        return None
    folder = Path(call["cwd"] or ".").resolve(strict=True)
    entries = filter(None, environment.get("PYTHONPATH", "").split(os.pathsep))
    import_paths = [folder, *(folder / entry for entry in entries)]
    request = {
        "words": [os.fsdecode(word) for word in call["args"][2:]],
        "environment": environment,
        "folder": str(folder),
        "import_paths": [str(path) for path in import_paths],
        "new_session": call["start_new_session"],
    }
    with _lock:
        if program not in _servers:
            _servers[program] = _start_server(program)
        with adopting_orphans():
            socket.send_fds(_servers[program], [json.dumps(request).encode()], streams)
            return json.loads(_servers[program].recv(20))


def _program_of(command):
    match command:
        case [sys.executable, "-m", "coord" | "coord.cli", name, *_] if name in COMMANDS:
            return name
        case [sys.executable, "-m", module, *_] if module == CHILD:
            return CHILD
    return None


def _read_at_start(environment):
    return {
        name: value
        for name, value in environment.items()
        if name.startswith(AT_START) and name != "PYTHONPATH"
    }


def _start_server(program):
    """Return the socket of a new fork server, which exits when that socket is closed."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        # Python remembers whether a stream is seekable, so the output must not be a file.
        server = Popen(
            [sys.executable, "-P", __file__, program],
            stdin=theirs.fileno(),
            stdout=PIPE,
            stderr=STDOUT,
            env=_environment,
        )
    atexit.register(server.wait)
    atexit.register(server.kill)
    atexit.register(ours.close)
    with server.stdout:
        assert ours.recv(1), server.stdout.read().decode()
    return ours


def _import_program(program):
    if program == CHILD:
        importlib.import_module(f"{CHILD}.__main__")
        return
    from coord.cli.main import main

    if program == "up":
        main.get_command(None, "serve")
    command = main.get_command(None, program)
    list(getattr(command, "commands", {}).values())  # imports the commands of a group
    for module in COMMANDS[program]:
        with suppress(ImportError):  # the command itself reports a missing extra
            importlib.import_module(module)


def _replaces_imports(import_paths):
    """Whether a new interpreter would import other code, such as an earlier release."""
    return any(
        entry.name.removesuffix(".py") in sys.modules or entry.stem == "sitecustomize"
        for path in map(Path, import_paths)
        if path != ROOT
        for entry in path.glob("*")
    )


def _serve(requests):
    """Fork on request. Returns only in the forks, with the request and its three streams."""
    with requests:
        while True:
            message, streams, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 3)
            if not message:
                os._exit(0)
            request = json.loads(message)
            if _replaces_imports(request["import_paths"]):
                requests.send(b"null")
            elif _fork_orphan(requests, request["new_session"]):
                return request, streams
            for fd in streams:
                os.close(fd)


def _fork_orphan(requests, new_session):
    """Fork a process for the caller to adopt, and send its ID. Returns True in that process."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        if not (intermediate := os.fork()):
            if os.fork():
                os._exit(0)
            if new_session:
                os.setsid()
            theirs.send(b"%d" % os.getpid())
            theirs.recv(1)  # arrives when the caller has adopted this process
            return True
        os.waitpid(intermediate, 0)
        pid = ours.recv(20)
        ours.send(b".")
        requests.send(pid)
    return False


def _add_member_server(request, streams):
    """Give `coord up` its own fork server. Returns in `coord up`, and in each of its members."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    if os.fork():
        theirs.close()
        _servers["serve"] = ours
        _enable_forks()
        return request, streams
    os.setsid()  # signals to the process group are meant for `coord up`
    ours.close()
    for fd in streams:
        os.close(fd)
    return _serve(theirs)


def _main(program):
    _import_program(program)
    gc.freeze()
    requests = socket.socket(fileno=os.dup(0))
    requests.send(b".")
    request, streams = _serve(requests)
    if program == "up":
        request, streams = _add_member_server(request, streams)
    for standard, fd in enumerate(streams):
        os.dup2(fd, standard)
        os.close(fd)
    os.chdir(request["folder"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.path[:0] = request["import_paths"]
    sys.argv[:] = request["words"]
    if program == CHILD:
        child = sys.modules[f"{CHILD}.__main__"]
        sys.argv[0] = child.__file__
        child.main(sys.argv[1:])
    else:
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    _main(sys.argv[1])
