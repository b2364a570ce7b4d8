"""Random input for a gateway, as gRPC, HTTP/2 frames, JSON and WebSocket messages.

    python -m tests.coord.gateway.random_input --seconds 60 --seed 1

Requests are built from the fields of their messages, so that many reach the cluster. Whatever
comes, the gateway answers or hangs up, logs no exception, and serves others. Ends with 1 if it does
not.
"""

import http.client
import json
import random
import socket
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import click
import grpc
from google.protobuf import json_format

from coord.gateway.http_paths import PATHS
from coord.gateway.messages import SERVICES, Method, methods_of
from coord.gateway.wire.http2 import PREFACE, frame
from coord.testing.local_cluster import started_cluster
from tests.coord.gateway.api import Api, etcdserverpb
from tests.coord.gateway.servers import running_gateway
from tests.coord.gateway.websocket_client import WebSocketClient

# These wait for others, shut everybody out, or let the cluster connect to random addresses.
LEFT_OUT = {"AuthEnable", "Campaign", "Lock", "MemberAdd", "MemberUpdate", "MemberRemove"}
NUMBERS = (0, 0, 1, 1, 2, 3, 7, 100, -1, 2**31 - 1, -(2**31), 2**63 - 1, -(2**63))
TEXTS = (b"", b"\0", b"a", b"a/b", b"b", b"\xff", b"root", b"k" * 5000)
DEPTH_MAX = 3
CALL_S = 1.0  # streams have no end of their own
ANSWER_S = 20.0


class RandomInput:
    """Input that depends on the seed alone."""

    def __init__(self, seed: int) -> None:
        self._draw = random.Random(seed)
        self._calls = [
            (service, method)
            for service in SERVICES
            for method in methods_of(service)
            if method.name not in LEFT_OUT
        ]

    def call(self) -> tuple[str, Method]:
        """Return a service and one of its methods."""
        return self._draw.choice(self._calls)

    def message(self, kind: Any, depth: int = 0) -> Any:
        """Return a message with random fields."""
        message = kind()
        for field in message.DESCRIPTOR.fields:
            if self._draw.random() < 0.4:
                continue
            values = getattr(message, field.name)
            if hasattr(values, "extend"):
                for _ in range(self._draw.randrange(4)):
                    self._add(message, field, depth)
            elif field.message_type is None:
                setattr(message, field.name, self._value(field))
            elif depth < DEPTH_MAX:
                values.CopyFrom(self.message(type(values), depth + 1))
        return message

    def _add(self, message: Any, field: Any, depth: int) -> None:
        values = getattr(message, field.name)
        if field.message_type is None:
            values.append(self._value(field))
        elif depth < DEPTH_MAX:
            added = values.add()
            added.CopyFrom(self.message(type(added), depth + 1))

    def _value(self, field: Any) -> Any:
        if field.enum_type is not None:
            return self._draw.choice((0, 1, 2, 3, 77))
        if field.cpp_type == field.CPPTYPE_STRING:
            text = self._draw.choice(TEXTS)
            return text if field.type == field.TYPE_BYTES else text.decode("latin-1")
        if field.cpp_type == field.CPPTYPE_BOOL:
            return self._draw.random() < 0.5
        number = self._draw.choice(NUMBERS)
        if field.cpp_type in {field.CPPTYPE_UINT32, field.CPPTYPE_UINT64}:
            number = abs(number)
        if field.cpp_type in {field.CPPTYPE_INT32, field.CPPTYPE_UINT32}:
            number = max(min(number, 2**31 - 1), -(2**31))
        return number

    def damaged(self, sent: bytes) -> bytes:
        """Return the same, or with a part changed, cut off or repeated."""
        if not sent or self._draw.random() < 0.6:
            return sent
        at = self._draw.randrange(len(sent))
        noise = self._draw.randbytes(self._draw.randrange(9))
        return self._draw.choice((sent[:at], sent[:at] + noise + sent[at + 1 :], sent + sent[at:]))

    def frames(self) -> bytes:
        """Return frames of HTTP/2 in any order."""
        sent = PREFACE
        for _ in range(self._draw.randrange(1, 12)):
            payload = self._draw.randbytes(self._draw.choice((0, 4, 5, 6, 8, 40)))
            kind, flags = self._draw.randrange(12), self._draw.choice((0, 1, 4, 5, 8, 0x20, 0x2D))
            sent += frame(kind, flags, self._draw.choice((0, 1, 1, 2, 3, 5)), payload)
        return self.damaged(sent)


def send_grpc(address: str, draw: RandomInput) -> None:
    """Call a method, and refuse an answer that tells of an error in the gateway."""
    service, method = draw.call()
    sent = [draw.damaged(draw.message(method.request).SerializeToString()) for _ in range(3)]
    with grpc.insecure_channel(address) as channel:
        takes, gives = ("stream" if each else "unary"
                        for each in (method.takes_stream, method.gives_stream))  # fmt: skip
        call = getattr(channel, f"{takes}_{gives}")(f"/{service}/{method.name}")
        try:
            answer = call(iter(sent) if method.takes_stream else sent[0],
                          timeout=CALL_S if method.gives_stream else ANSWER_S)  # fmt: skip
            if method.gives_stream:
                for _ in answer:
                    pass
        except grpc.RpcError as error:
            is_late = error.code() is grpc.StatusCode.DEADLINE_EXCEEDED and not method.gives_stream
            if is_late or error.details() == "internal error":
                raise AssertionError(f"{service}.{method.name} {sent!r}: {error}") from error


def send_frames(address: str, draw: RandomInput) -> None:
    """Send frames of HTTP/2, and wait until the gateway hangs up."""
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port)), ANSWER_S) as connection:
        connection.sendall(draw.frames())
        connection.shutdown(socket.SHUT_WR)
        try:
            while connection.recv(4096):
                pass
        except ConnectionResetError:
            pass  # it hung up before it had read everything


def _json(draw: RandomInput) -> tuple[str, Method, bytes]:
    service, method = draw.call()
    while method.name not in PATHS.get(service, {}):
        service, method = draw.call()
    asked = json_format.MessageToDict(draw.message(method.request))
    return f"/v3/{PATHS[service][method.name]}", method, draw.damaged(json.dumps(asked).encode())


def send_json(address: str, draw: RandomInput) -> None:
    """Send a request over HTTP; only its answer's first line is read."""
    path, method, sent = _json(draw)
    connection = http.client.HTTPConnection(address, timeout=ANSWER_S)
    try:
        if method.gives_stream:
            connection.timeout = CALL_S
        connection.request("POST", path, sent)
        response = connection.getresponse()
        line = response.readline()
        assert response.status == 200 or json.loads(line)["code"], (path, sent, line)
    except TimeoutError:
        assert method.gives_stream, (path, sent)
    finally:
        connection.close()


def send_messages(address: str, draw: RandomInput) -> None:
    """Send a request over a WebSocket."""
    path, method, sent = _json(draw)
    if method.gives_stream:
        with WebSocketClient(address, path) as client:
            client.send_raw(draw.damaged(client.encoded(sent)))


def feed(address: str, seed: int) -> None:
    """Send one random input of each kind, then check that others are served."""
    draw = RandomInput(seed)
    for send in (send_grpc, send_grpc, send_grpc, send_json, send_json, send_frames, send_messages):
        send(address, draw)
    with Api(address) as api:
        api.KV.Put(etcdserverpb.PutRequest(key=b"served"), timeout=ANSWER_S)


@click.command()
@click.option("--seconds", type=float, default=60.0, show_default=True)
@click.option(
    "--seed", type=int, default=1, show_default=True, help="The first; each round adds 1."
)
def main(seconds: float, seed: int) -> None:
    """Feed a gateway random input."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        with (
            started_cluster(folder, nodes=1) as cluster,
            running_gateway(cluster, folder) as address,
        ):
            first, end_s = seed, time.monotonic() + seconds
            while time.monotonic() < end_s:
                try:
                    feed(address, seed)
                except (AssertionError, OSError, grpc.RpcError) as error:
                    click.echo(f"seed {seed}: {error!r}")
                    sys.exit(1)
                finally:
                    said = (folder / "gateway.log").read_text()
                    if "Traceback" in said:
                        click.echo(f"seed {seed}: {said}")
                        sys.exit(1)
                seed += 1
    click.echo(f"seeds {first} to {seed - 1}: nothing found")


if __name__ == "__main__":
    main()
