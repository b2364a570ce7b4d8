"""A WebSocket as a test uses it: blocking, one event after the other."""

import json
import socket
from collections.abc import Iterator
from typing import Any, Self

from wsproto import ConnectionType, WSConnection
from wsproto.events import BytesMessage, Event, Request, TextMessage

from tests.waiting import TIMEOUT_S


class WebSocketClient:
    """One WebSocket; `answer` is the server's to the request for it."""

    def __init__(self, address: str, path: str, *protocols: str) -> None:
        host, _, port = address.rpartition(":")
        self._connection = socket.create_connection((host, int(port)), TIMEOUT_S)
        self._socket = WSConnection(ConnectionType.CLIENT)
        self._events = self._heard()
        self.say(Request(host=address, target=path, subprotocols=list(protocols)))
        self.answer = self.hear()

    def say(self, event: Event) -> None:
        self._connection.sendall(self._socket.send(event))

    def encoded(self, message: bytes) -> bytes:
        """Return a message as it is sent."""
        return bytes(self._socket.send(BytesMessage(message)))

    def send_raw(self, sent: bytes) -> None:
        """Send bytes as they are."""
        self._connection.sendall(sent)

    def ask(self, request: object) -> None:
        self.say(TextMessage(json.dumps(request)))

    def _heard(self) -> Iterator[Event]:
        while data := self._connection.recv(4096):
            self._socket.receive_data(data)
            yield from self._socket.events()

    def hear(self) -> Event:
        return next(self._events)

    def result(self) -> Any:
        """Return the next response."""
        message = ""
        while isinstance(event := self.hear(), TextMessage):
            message += event.data
            if event.message_finished:
                return json.loads(message)
        raise AssertionError(event)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.close()
