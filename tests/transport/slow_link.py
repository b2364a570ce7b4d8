"""A proxy on loopback that passes a limited number of bytes per second in each direction."""

import socket
import threading
from contextlib import contextmanager, suppress

PIECE_BYTES = 4096
BUFFER_BYTES = 16 * 1024  # or the proxy's system would acknowledge megabytes at once


class SlowLink:
    def __init__(self, target, bytes_per_s):
        host, _, port = target.removeprefix("tcp://").rpartition(":")
        self._target = (host, int(port))
        self._bytes_per_s = bytes_per_s
        self._listening = _small_socket()
        self._listening.bind(("127.0.0.1", 0))
        self._listening.listen()
        self._streams = []
        self._closed = threading.Event()
        self._threads = []
        self.address = f"tcp://127.0.0.1:{self._listening.getsockname()[1]}"
        self.connection_count = 0
        self._start(self._accept)

    def cut(self):
        """End the current connections."""
        for stream in list(self._streams):
            _shut(stream)

    def close(self):
        self._closed.set()
        with socket.create_connection(self._listening.getsockname()):
            self._threads[0].join()
        self.cut()
        for thread in self._threads:
            thread.join()
        for stream in (self._listening, *self._streams):
            stream.close()

    def _start(self, run, *arguments):
        self._threads.append(threading.Thread(target=run, args=arguments))
        self._threads[-1].start()

    def _accept(self):
        while True:
            near, _ = self._listening.accept()
            far = _small_socket()
            self._streams += [near, far]
            if self._closed.is_set():
                return
            if far.connect_ex(self._target):
                _shut(near)
                continue
            self.connection_count += 1
            self._start(self._carry, near, far)
            self._start(self._carry, far, near)

    def _carry(self, source, sink):
        with suppress(OSError):  # either side has left
            while piece := source.recv(PIECE_BYTES):
                sink.sendall(piece)
                if self._closed.wait(len(piece) / self._bytes_per_s):
                    break
        _shut(source)
        _shut(sink)


def _small_socket():
    made = socket.socket()
    made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
    made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return made


def _shut(stream):
    with suppress(OSError):  # it is not connected
        stream.shutdown(socket.SHUT_RDWR)


@contextmanager
def slow_link(target, bytes_per_s):
    link = SlowLink(target, bytes_per_s)
    try:
        yield link
    finally:
        link.close()
