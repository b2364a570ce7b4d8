"""Both directions of a stream, for tests that say and hear things in turn."""

import queue
from collections.abc import Callable, Iterator
from typing import Any, Self

import grpc

from tests.coord.gateway.api import etcdserverpb
from tests.waiting import TIMEOUT_S


class Stream:
    """A stream under way: `say` a request, `hear` the next response."""

    def __init__(
        self,
        call: Callable[..., Any],
        metadata: tuple[tuple[str, str], ...] = (),
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        self._requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._responses = call(self._said(), timeout=timeout_s, metadata=metadata)

    def _said(self) -> Iterator[Any]:
        while (request := self._requests.get()) is not None:
            yield request

    def say(self, request: Any) -> None:
        self._requests.put(request)

    def hear(self) -> Any:
        """Return the next response; whatever ends the stream is raised."""
        return next(self._responses)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._requests.put(None)
        self._responses.cancel()


class WatchStream(Stream):
    """A stream of watches."""

    def create(self, key: bytes, **options: Any) -> None:
        request = etcdserverpb.WatchCreateRequest(key=key, **options)
        self.say(etcdserverpb.WatchRequest(create_request=request))

    def created(self, key: bytes, **options: Any) -> Any:
        """Create a watch and return the answer."""
        self.create(key, **options)
        response = self.hear()
        assert response.created
        return response

    def cancel(self, number: int) -> None:
        request = etcdserverpb.WatchCancelRequest(watch_id=number)
        self.say(etcdserverpb.WatchRequest(cancel_request=request))

    def ask_progress(self) -> None:
        request = etcdserverpb.WatchProgressRequest()
        self.say(etcdserverpb.WatchRequest(progress_request=request))

    def events(self, count: int) -> list[Any]:
        """Return the next events, at least `count`."""
        found: list[Any] = []
        while len(found) < count:
            found += self.hear().events
        return found


def refusal(call: Callable[[], Any]) -> tuple[grpc.StatusCode, str]:
    """Return the code and the text with which a call is refused."""
    try:
        call()
    except grpc.RpcError as error:
        return error.code(), error.details()
    raise AssertionError("it was not refused")
