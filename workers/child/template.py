"""A process that has imported only coord, and forks the first children of its worker (Linux).

Each fork then imports the application by itself, like a child that was started as a program. It is
forked through a short-lived process, so that the worker can adopt it and then no longer needs
the template. Only a worker with `--reload` keeps it.

Standard input is a socket, and a byte on standard output says that the template is ready. Each
request is the index of a new child, with a socket for its jobs and two pipes for its answers and
its output. The answer is a line with its process id. The fork continues when the worker has sent it
a byte.
"""

import os
import socket
import sys

from coord.process.forks import has_threads_or_files
from coord.workers.child_protocol import INDEX_DIGITS, PROCESS_INDEX


def serve_as_template() -> None:
    """Fork on request. Returns only in the forks, which have their pipes as standard streams."""
    if has_threads_or_files():
        os._exit(0)  # the worker then starts programs
    os.setpgid(0, 0)  # Ctrl-C is for the worker
    with socket.socket(fileno=os.dup(0)) as requests:
        os.write(1, b".")
        while True:
            index, pipes, _, _ = socket.recv_fds(requests, INDEX_DIGITS, 3)
            if not pipes:
                os._exit(0)
            # An edit may have added modules. In each fork, this would copy 3 MiB of shared pages.
            sys.path_importer_cache.clear()
            if _fork_orphan(requests):
                break
            for fd in pipes:
                os.close(fd)
    for standard_fd, fd in enumerate(pipes):
        os.dup2(fd, standard_fd)
        os.close(fd)
    os.environ[PROCESS_INDEX] = str(int(index))
    if not os.read(0, 1):
        os._exit(0)


def _fork_orphan(requests: socket.socket) -> bool:
    """Fork twice, and answer the request. Returns True in the second fork."""
    if intermediate_pid := os.fork():
        os.waitpid(intermediate_pid, 0)
        requests.sendall(b"\n")
        return False
    if pid := os.fork():
        requests.sendall(b"%d" % pid)
        os._exit(0)
    return True
