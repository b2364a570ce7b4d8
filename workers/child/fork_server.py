"""A process that has imported the application, and forks the children of its worker (Linux).

Its standard input is a socket. Each request is the index of a new child, with three descriptors: a
socket for the child's jobs, a pipe for its answers, and a pipe for its output. The server answers
with Forked, and later sends Exited, because only a parent learns how a process has ended.
It runs no jobs and no hooks, and ends after its last child once its standard input is closed.
"""

import gc
import os
import runpy
import select
import signal
import socket
import sys
from typing import NoReturn

import msgspec

from coord.workers.child.channel import READ_BYTES, Channel
from coord.workers.child_protocol import INDEX_DIGITS, PROCESS_INDEX, Exited, Forked


def serve_forks(channel: Channel) -> list[int]:
    """Fork on request. Returns only in the forks, with their pipes: jobs, answers and output."""
    gc.freeze()  # a collection would write to the pages that the children share
    handlers = {number: signal.getsignal(number) for number in signal.valid_signals()}
    wakeup_reader, wakeup_writer = socket.socketpair()
    with wakeup_reader, wakeup_writer, socket.socket(fileno=os.dup(channel.fileno())) as requests:
        wakeup_writer.setblocking(False)
        wakeup_fd = signal.set_wakeup_fd(wakeup_writer.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        pipes = _fork_on_request(requests, wakeup_reader, channel)
        signal.set_wakeup_fd(wakeup_fd)
    for number, handler in handlers.items():  # also undoes `reset_signals_in_forks`
        if handler is not None and signal.getsignal(number) is not handler:
            signal.signal(number, handler)
    return pipes


def run_program(request_fd: int) -> NoReturn:
    """Read a command and environment variables from a pipe, and run it like `python -m`."""
    with open(request_fd, "rb") as request:
        command, variables = msgspec.msgpack.decode(request.read())
    del os.environ[PROCESS_INDEX]
    os.environ.update(variables)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    sys.argv = command
    runpy.run_module(command[0], run_name="__main__", alter_sys=True)
    sys.exit(0)


def _fork_on_request(
    requests: socket.socket, wakeup_reader: socket.socket, channel: Channel
) -> list[int]:
    """Fork for each request and reap children. Each fork returns its pipes; the server exits."""
    children: set[int] = set()
    poller = select.poll()
    is_open = True
    poller.register(requests, select.POLLIN)
    poller.register(wakeup_reader, select.POLLIN)
    while is_open or children:
        if wakeup_reader.fileno() in dict(poller.poll()):
            wakeup_reader.recv(READ_BYTES)
            _reap(children, channel)
            continue
        index, pipes, _, _ = socket.recv_fds(requests, INDEX_DIGITS, 3)
        if not pipes:
            is_open = False
            poller.unregister(requests)
        elif pid := os.fork():
            children.add(pid)
            channel.send(Forked(pid))
            for fd in pipes:
                os.close(fd)
        else:
            os.environ[PROCESS_INDEX] = str(int(index))
            return pipes
    os._exit(0)  # each child has run the application's exit handlers


def _reap(children: set[int], channel: Channel) -> None:
    """Collect the children that have exited, and report their exit codes to the worker."""
    while children:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if not pid:
            return
        if pid in children:  # else the import has started it
            children.remove(pid)
            channel.send(Exited(pid, os.waitstatus_to_exitcode(status)))
