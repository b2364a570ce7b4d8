"""Forks the children of the workers that run inside a test, instead of starting each as a program.

Importing coord takes most of a child's time. So one server for each test process imports it once,
and `subprocess.Popen` asks it for a fork. The fork gets the arguments, environment, folder and
pipes of the call, and this process adopts it. It imports the application by itself.

As a program, this file is that server, and its standard input a socket.
"""

import gc
import importlib
import json
import os
import socket
import subprocess
import sys
import threading
from pathlib import Path

from coord.process.orphans import adopting_orphans

CHILD = "coord.workers.child"
REQUEST_BYTES_MAX = 200_000
# Python reads these when it starts, so a call that changes one needs a new interpreter.
AT_START = ("PYTHON", "LANG", "LC_", "LD_", "TZ")


def _read_at_start(environment):
    return {
        name: value
        for name, value in environment.items()
        if name.startswith(AT_START) and name != "PYTHONPATH"
    }


class ForkServer:
    """The test's end of the server, which starts at the first request."""

    def __init__(self):
        self._environment = dict(os.environ)
        self._lock = threading.Lock()
        self._process = self._requests = None

    def popen(self):
        """Return a class that takes the place of `subprocess.Popen`."""
        server = self

        class Popen(subprocess.Popen):  # type: ignore[type-arg]
            def _execute_child(self, args, executable, preexec, close, keep, cwd, env, *rest):
                environment = dict(os.environ if env is None else env)
                if not server.can_fork(args, environment):
                    super()._execute_child(  # type: ignore[misc]
                        args, executable, preexec, close, keep, cwd, env, *rest
                    )
                    return
                pipes = rest[3:9]  # both ends for each standard stream
                request = [args[3:], environment, str(cwd or Path.cwd())]
                self.pid = server.fork(request, [pipes[0], pipes[3], pipes[5]])
                self._child_created = True
                self._close_pipe_fds(*pipes)  # type: ignore[attr-defined]

        return Popen

    def can_fork(self, command, environment):
        words = list(command) if isinstance(command, list | tuple) else []
        is_child = words[:3] == [sys.executable, "-m", CHILD]
        return is_child and _read_at_start(environment) == _read_at_start(self._environment)

    def fork(self, request, streams):
        """Return the id of a new child of this process."""
        with self._lock:
            requests = self._requests or self._start()
            with adopting_orphans():
                socket.send_fds(requests, [json.dumps(request).encode()], streams)
                return int(requests.recv(20))

    def close(self):
        if self._requests and self._process:
            self._requests.close()
            self._process.wait()

    def _start(self):
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        command = [sys.executable, "-P", __file__]
        with theirs:
            self._process = subprocess.Popen(
                command,
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                env=self._environment,
            )
        ours.recv(1)
        self._requests = ours
        return ours


def _serve():
    """Fork on request. Returns only in the forks, with the request and its three streams."""
    with socket.socket(fileno=os.dup(0)) as requests:
        requests.send(b".")
        while True:
            request, streams, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 3)
            if not request:
                sys.exit()
            ours, theirs = socket.socketpair()
            with ours, theirs:
                if not (between := os.fork()):
                    if os.fork():
                        os._exit(0)
                    theirs.send(b"%d" % os.getpid())
                    theirs.recv(1)  # comes when the test has adopted this process
                    return json.loads(request), streams
                os.waitpid(between, 0)
                requests.send(ours.recv(20))
                ours.send(b".")
            for fd in streams:
                os.close(fd)


def _main():
    child = importlib.import_module(f"{CHILD}.__main__")
    gc.freeze()
    (arguments, environment, folder), streams = _serve()
    for standard, fd in enumerate(streams):
        os.dup2(fd, standard)
        os.close(fd)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    paths = filter(None, environment.get("PYTHONPATH", "").split(os.pathsep))
    sys.path[:0] = [folder, *map(os.path.abspath, paths)]
    sys.argv[:] = [str(child.__file__), *arguments]
    child.main(arguments)


if __name__ == "__main__":
    _main()
