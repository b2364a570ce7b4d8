"""HTTP/2 without a socket: bytes in any pieces, windows, and peers that break the protocol."""

import asyncio
import struct

import hpack
import pytest

from coord.gateway.wire import http2
from coord.gateway.wire.http2 import PREFACE, Headers, Http2Connection, Stream, frame
from coord.testing.local import in_loop, settle

DATA, HEADERS, RESET, SETTINGS, PUSH, PING, GO_AWAY, WINDOW, CONTINUATION = (
    0,
    1,
    3,
    4,
    5,
    6,
    7,
    8,
    9,
)
END_STREAM, ACK, END_HEADERS = 1, 1, 4
LAST = b"\x88"


class Wire(asyncio.Transport):
    """Keeps what is sent, frame by frame."""

    def __init__(self) -> None:
        super().__init__()
        self.sent = b""
        self.closed = False
        self.has_written = asyncio.Event()
        self.reads = True

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.sent += bytes(data)
        self.has_written.set()

    def close(self) -> None:
        self.closed = True

    def pause_reading(self) -> None:
        self.reads = False

    def resume_reading(self) -> None:
        self.reads = True

    def frames(self, kind: int) -> list[tuple[int, int, bytes]]:
        """Return flags, stream and payload of all frames of a kind."""
        found, at = [], 0
        while at < len(self.sent):
            high, low, each, flags, number = struct.unpack_from(">BHBBL", self.sent, at)
            at += 9
            payload = self.sent[at : at + (high << 16 | low)]
            at += len(payload)
            if each == kind:
                found.append((flags, number, payload))
        return found


class Echo(Stream):
    """Answers with what it was sent."""

    __slots__ = ("heard",)

    def __init__(self, connection: Http2Connection, number: int, headers: Headers) -> None:
        super().__init__(connection, number)
        self.heard = dict(headers)[b":path"]

    def received(self, data: bytes) -> None:
        self.heard += data
        if self.is_whole:
            self.send(LAST, self.heard, LAST)


def connected() -> tuple[Http2Connection, Wire]:
    wire = Wire()
    connection = Http2Connection(Echo, set())
    connection.connection_made(wire)
    return connection, wire


def request(number: int, body: bytes) -> bytes:
    block = hpack.Encoder().encode([(b":path", b"/")])
    asked = frame(HEADERS, END_HEADERS, number, block)
    return asked + frame(DATA, END_STREAM, number, body)


@pytest.mark.parametrize("piece_bytes", [1, 7, 10_000])
@in_loop
async def test_a_request_is_understood_in_whatever_pieces_it_comes(piece_bytes: int) -> None:
    connection, wire = connected()
    sent = (
        PREFACE + frame(SETTINGS, 0, 0, b"") + request(1, b"abc") + frame(PING, 0, 0, b"12345678")
    )
    for start in range(0, len(sent), piece_bytes):
        connection.data_received(sent[start : start + piece_bytes])
    await settle()
    assert wire.frames(DATA) == [(0, 1, b"/abc")]
    assert wire.frames(PING) == [(ACK, 0, b"12345678")]
    assert not wire.closed


@in_loop
async def test_the_answer_to_a_ping_waits_for_other_output(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http2, "PING_S", 3600)
    connection, wire = connected()
    connection.data_received(PREFACE)
    await settle()
    connection.data_received(frame(PING, 0, 0, b"together"))
    await settle()
    assert not wire.frames(PING)
    connection.data_received(request(1, b"abc"))
    await settle()
    assert wire.frames(PING) == [(ACK, 0, b"together")]
    assert wire.frames(DATA) == [(0, 1, b"/abc")]


@in_loop
async def test_a_ping_is_answered_without_other_output() -> None:
    connection, wire = connected()
    connection.data_received(PREFACE)
    await settle()
    wire.has_written.clear()
    connection.data_received(frame(PING, 0, 0, b"separate"))
    await wire.has_written.wait()
    assert wire.frames(PING) == [(ACK, 0, b"separate")]


@in_loop
async def test_nothing_is_read_from_a_peer_that_does_not_read() -> None:
    connection, wire = connected()
    connection.pause_writing()
    assert not wire.reads
    connection.resume_writing()
    assert wire.reads


@in_loop
async def test_no_more_is_sent_than_the_other_side_has_room_for() -> None:
    connection, wire = connected()
    connection.data_received(PREFACE)
    for _ in range(5):
        connection.data_received(frame(HEADERS, END_HEADERS, 1, b"\x84"))
        connection.data_received(frame(DATA, 0, 1, bytes(16_000)))
    connection.data_received(frame(DATA, END_STREAM, 1, b""))
    await settle()
    assert sum(len(payload) for _, _, payload in wire.frames(DATA)) == 65_535
    for number in (0, 1):
        connection.data_received(frame(WINDOW, 0, number, struct.pack(">L", 100_000)))
    await settle()
    assert sum(len(payload) for _, _, payload in wire.frames(DATA)) == 80_001
    assert wire.frames(HEADERS)[-1] == (END_STREAM | END_HEADERS, 1, LAST)


@in_loop
async def test_a_peer_that_is_held_back_gets_room_only_afterwards() -> None:
    connection, wire = connected()
    await settle()
    wire.sent = b""
    with connection.held_back():
        connection.data_received(PREFACE)
        for number in range(1, 600, 2):
            connection.data_received(request(number, bytes(16_000)))
        await settle()
        assert not wire.frames(WINDOW)
    await settle()
    assert wire.frames(WINDOW) == [(0, 0, struct.pack(">L", 300 * 16_000))]


@in_loop
async def test_non_http2_client_is_disconnected() -> None:
    connection, wire = connected()
    connection.data_received(b"PRI * HTTP/3.0\r\n\r\nSM\r\n\r\n")
    await settle()
    assert wire.closed


@in_loop
async def test_a_connection_that_ends_answers_old_requests_and_ignores_new_ones() -> None:
    connection, wire = connected()
    block = hpack.Encoder().encode([(b":path", b"/")])
    connection.data_received(PREFACE + frame(HEADERS, END_HEADERS, 1, block))
    connection.go_away()
    connection.data_received(request(3, b"new") + frame(DATA, END_STREAM, 1, b"old"))
    await settle()
    ((_, _, told),) = wire.frames(GO_AWAY)
    assert struct.unpack(">LL", told) == (1, 0)
    assert wire.frames(DATA) == [(0, 1, b"/old")]
    assert not wire.closed


@in_loop
async def test_an_answer_that_waits_for_room_ends_without_trailers() -> None:
    connection, wire = connected()
    connection.data_received(PREFACE + frame(HEADERS, END_HEADERS, 1, b"\x84"))
    (stream,) = connection.streams
    stream.is_whole = True
    for part in (bytes(50_000), bytes(50_000)):
        stream.send(b"", part)
    stream.send(b"", b"", b"")
    for _ in range(2):
        connection.data_received(b"".join(
            frame(WINDOW, 0, number, struct.pack(">L", 20_000)) for number in (0, 1)
        ))  # fmt: skip
    await settle()
    sent = wire.frames(DATA)
    assert sum(len(payload) for _, _, payload in sent) == 100_000
    assert [flags for flags, _, _ in sent if flags] == [END_STREAM]
    assert sent[-1] == (END_STREAM, 1, b"")


@pytest.mark.parametrize(
    "sent",
    [
        frame(HEADERS, END_HEADERS, 2, b"\x84"),
        frame(HEADERS, END_HEADERS, 1, b"\xff\xff\xff\xff\xff\xff"),
        frame(HEADERS, 0, 1, b"\x84") + frame(PING, 0, 0, bytes(8)),
        frame(CONTINUATION, END_HEADERS, 1, b"\x84"),
        frame(WINDOW, 0, 0, struct.pack(">L", 2**31 - 1)),
        frame(WINDOW, 0, 0, b"1"),
        frame(DATA, 0, 1, bytes(20_000)),
        frame(DATA, 0, 0, b"1"),
        frame(DATA, 0, 1, b"1"),
        frame(RESET, 0, 1, bytes(4)),
        frame(WINDOW, 0, 1, struct.pack(">L", 1)),
        frame(HEADERS, END_HEADERS, 1, b"\x84") + frame(RESET, 0, 1, b"1"),
        frame(WINDOW, 0, 0, bytes(4)),
        frame(PING, 0, 0, bytes(4)),
        frame(PING, 0, 1, bytes(8)),
        frame(SETTINGS, 0, 1, b""),
        frame(SETTINGS, 0, 0, bytes(5)),
        frame(SETTINGS, 0, 0, struct.pack(">HL", 4, 2**31)),
        frame(PUSH, END_HEADERS, 1, bytes(4)),
        frame(HEADERS, 0, 1, b"\x84") + frame(CONTINUATION, END_HEADERS, 3, b""),
        frame(HEADERS, 0, 1, b"\x84") + frame(CONTINUATION, 0, 1, b"") * 10_000,
        frame(HEADERS, END_HEADERS, 1, b"\x84") + frame(DATA, 0, 1, bytes(16_000)) * 140,
    ],
)
@in_loop
async def test_protocol_violation_gets_an_error_and_a_disconnect(sent: bytes) -> None:
    connection, wire = connected()
    connection.data_received(PREFACE + sent)
    await settle()
    assert len(wire.frames(GO_AWAY)) == 1
    assert wire.closed


@in_loop
async def test_a_graceful_close_waits_until_the_peer_has_read_everything() -> None:
    connection, wire = connected()
    connection.data_received(PREFACE)
    connection.go_away()
    closing = asyncio.create_task(connection.close_gracefully(60))
    await settle()
    connection.data_received(request(1, b"sent before the GOAWAY was read"))
    await settle()
    assert not wire.closed
    ((_, _, payload),) = wire.frames(PING)
    connection.data_received(frame(PING, ACK, 0, payload))
    await settle()
    assert wire.closed
    await closing


@in_loop
async def test_a_silent_peer_delays_a_graceful_close_only_until_the_timeout() -> None:
    connection, wire = connected()
    await connection.close_gracefully(0.01)
    assert wire.closed
