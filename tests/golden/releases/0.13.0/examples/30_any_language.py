"""Write a key, watch it and run a job using only ZeroMQ and msgpack, as any language can.

This program does not import coord. docs/reference/protocol.md describes the messages.
"""

import json
import os
import secrets
from typing import Any

import zmq
from msgspec import msgpack

HEAD = b"CO\x01\x02"  # the header of every message between a client and a node
WRITER = 2 + secrets.randbits(62)
READY, HELD, DONE = (
    f"coord/queue/plain/{place}/".encode() for place in ("ready", "held/me", "done")
)

socket = zmq.Context().socket(zmq.DEALER)
socket.setsockopt(zmq.RCVTIMEO, 10_000)
socket.setsockopt(zmq.LINGER, 0)
socket.connect(os.environ["COORD_ENDPOINTS"].split(",")[0])
number = 0


def send(*frame: Any) -> None:
    socket.send(HEAD + msgpack.encode(frame))


def receive(kind: int) -> list[Any]:
    while True:
        frame: list[Any] = msgpack.decode(socket.recv()[len(HEAD) :])
        if frame[0] in (3, 5, 8, 10):
            raise SystemExit(f"the node refused: {frame}")
        if frame[0] == kind:
            return frame


def write(*op: Any) -> Any:
    """Send a write with the next number. Resending that number would not apply it twice."""
    global number
    send(2, WRITER, number, number, [op])
    number += 1
    return receive(2)[4][0]


write(11)  # write number 0 registers this writer
send(4, 1, b"plain/", b"plain0")  # a watch of every key that begins with plain/
receive(6)
print("put at revision > 1:", write(1, b"plain/greeting", b"hello")[1] > 1)
kind, _, kv, *_ = receive(7)[4][0]
print("watched:", kv[0].decode(), kv[1].decode())

job = {"name": "greet", "args": {"who": "world"}}
write(1, READY + b"5", json.dumps(job).encode(), 0, False, False, False, True)

lease = write(8, 10_000)[1]
key, value, token, *_ = write(5, READY, HELD, lease)[2][0]  # claims a job under our lease
item = key[len(HELD) :]
print("took:", json.loads(value)["name"], json.loads(value)["args"])
ending = {"state": "done", "name": "greet", "token": token, "attempt": 1, "result": "hello world"}
kept = write(8, 60_000)[1]  # a lease that keeps the result for a minute
still_ours = [key, 1, 0, token]  # condition: our claim still holds the key
steps = [[2, key], [1, DONE + item, json.dumps(ending, separators=(",", ":")).encode(), kept]]
print("completed:", write(4, [still_ours], steps)[2])
