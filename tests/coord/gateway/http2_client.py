"""HTTP/2 as a test writes it: any frames, in any order, over a socket."""

import socket
import struct
from collections.abc import Iterator, Mapping
from typing import Any, Self

import hpack

from coord.gateway.wire.http2 import PREFACE, frame
from tests.waiting import TIMEOUT_S

DATA, HEADERS, SETTINGS, GO_AWAY, WINDOW = 0, 1, 4, 7, 8
END_STREAM, END_HEADERS = 1, 4
FRAME_BYTES = 16 * 1024
PREFIX_BYTES = 5


def message(value: Any) -> bytes:
    """Return a message of gRPC with its prefix."""
    encoded = value.SerializeToString()
    return struct.pack(">BL", 0, len(encoded)) + bytes(encoded)


class Http2Client:
    """One connection whose server may send as much as it likes."""

    def __init__(self, address: str, connection: socket.socket | None = None) -> None:
        host, _, port = address.rpartition(":")
        self._connection = connection or socket.create_connection((host, int(port)), TIMEOUT_S)
        self._file = self._connection.makefile("rb")
        self._encoder = hpack.Encoder()
        self._decoder = hpack.Decoder()
        settings = struct.pack(">HL", 4, 2**30)  # the window of each stream
        self._connection.sendall(
            PREFACE
            + frame(SETTINGS, 0, 0, settings)
            + frame(WINDOW, 0, 0, struct.pack(">L", 2**30))
        )

    def ask(
        self,
        stream: int,
        path: str,
        body: bytes = b"",
        *,
        method: str = "POST",
        is_whole: bool = True,
        **fields: str,
    ) -> None:
        """Send a request; underscores in names of header fields stand for hyphens."""
        fields = {"content_type": "application/grpc"} | fields
        head = [(":method", method), (":scheme", "http"), (":path", path)]
        head += [(name.replace("_", "-"), value) for name, value in fields.items()]
        self._connection.sendall(frame(HEADERS, END_HEADERS, stream, self._encoder.encode(head)))
        self.send(body, stream, is_whole=is_whole)

    def send(self, body: bytes, stream: int, *, is_whole: bool = False) -> None:
        """Send a part of a request, which must fit in the server's window."""
        pieces = [body[at : at + FRAME_BYTES] for at in range(0, len(body), FRAME_BYTES)] or [b""]
        sent = [frame(DATA, 0, stream, piece) for piece in pieces[:-1]]
        last = frame(DATA, END_STREAM if is_whole else 0, stream, pieces[-1])
        self._connection.sendall(b"".join([*sent, last]))

    def frames(self) -> Iterator[tuple[int, int, int, bytes]]:
        """Yield kind, flags, stream and payload of what the server sends, until it hangs up."""
        while head := self._file.read(9):
            high, low, kind, flags, stream = struct.unpack(">BHBBL", head)
            yield kind, flags, stream, self._file.read(high << 16 | low)

    def answer(self, stream: int) -> tuple[Mapping[str, str], bytes]:
        """Return the header fields, trailers included, and the body of an answer."""
        fields: dict[str, str] = {}
        body = b""
        for kind, flags, number, payload in self.frames():
            if kind == HEADERS:
                found = {str(name): str(value) for name, value in self._decoder.decode(payload)}
                fields |= found if number == stream else {}
            elif kind == DATA and number == stream:
                body += payload
            if number == stream and kind in {DATA, HEADERS} and flags & END_STREAM:
                break
        return fields, body

    def messages(self, stream: int) -> Iterator[bytes]:
        """Yield the messages of gRPC on a stream, until it ends."""
        body = b""
        for kind, flags, number, payload in self.frames():
            if kind == DATA and number == stream:
                body += payload
                at = 0
                while (start := at + PREFIX_BYTES) <= len(body):
                    end = start + int.from_bytes(body[at + 1 : start])
                    if end > len(body):
                        break
                    yield body[start:end]
                    at = end
                body = body[at:]
            elif number == stream and flags & END_STREAM:
                return

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()
        self._connection.close()
