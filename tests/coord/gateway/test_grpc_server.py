"""What clients of gRPC hide: time limits that only the server keeps, and the form of refusals."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from coord.gateway.caller import Caller
from coord.gateway.callers import Callers
from coord.gateway.grpc_server import GrpcServer
from coord.gateway.messages import Message, methods_of
from coord.gateway.rpc.services import Call
from coord.gateway.wire.http2 import PREFACE, encoded_field, frame
from coord.testing.local import in_loop, settle
from tests.coord.gateway.api import etcdserverpb
from tests.coord.gateway.http2_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    Http2Client,
    message,
)
from tests.coord.gateway.wire.test_http2 import Wire

pytestmark = pytest.mark.integration

PUT, RENEW = "/etcdserverpb.KV/Put", "/etcdserverpb.Lease/LeaseKeepAlive"


@pytest.mark.parametrize("path", [PUT, RENEW, "/etcdserverpb.Watch/Watch"])
@pytest.mark.parametrize(("limit", "status"), [("20m", "4"), ("soon", "3")])
def test_an_idle_call_ends_at_its_time_limit(
    gateway: str, path: str, limit: str, status: str
) -> None:
    with Http2Client(gateway) as client:
        client.ask(1, path, is_whole=False, grpc_timeout=limit)
        assert client.answer(1)[0]["grpc-status"] == status


@pytest.mark.parametrize("needs_leader", ["true", "false"])
def test_renewals_end_with_their_requests(gateway: str, needs_leader: str) -> None:
    with Http2Client(gateway) as client:
        renewal = message(etcdserverpb.LeaseKeepAliveRequest(ID=404))
        client.ask(1, RENEW, renewal * 3, hasleader=needs_leader)
        assert len(list(client.messages(1))) == 3


def test_refusals_name_the_accepted_encodings_and_fit_one_frame(gateway: str) -> None:
    with Http2Client(gateway) as client:
        client.ask(1, PUT, b"\1\0\0\0\0")
        assert client.answer(1)[0]["grpc-accept-encoding"] == "identity"
        client.ask(3, "/" + "%" * 10_000)
        assert len(client.answer(3)[0]["grpc-message"]) < 8192


@in_loop
async def test_calls_beyond_the_budget_of_their_caller_wait_and_are_all_answered() -> None:
    started: list[Message] = []
    may_end = asyncio.Event()

    async def serve(request: Message, caller: Caller) -> Message:
        started.append(request)
        await may_end.wait()
        return etcdserverpb.RangeResponse()

    nobody: Any = SimpleNamespace(user="")
    calls = {"KV": {"Range": Call(methods_of("etcdserverpb.KV")[0], serve)}}
    connection, wire = GrpcServer(calls, Callers(nobody, nobody, nobody), nobody).protocol(), Wire()
    connection.connection_made(wire)
    connection.data_received(PREFACE)
    head = encoded_field(b":path", b"/KV/Range") + encoded_field(
        b"content-type", b"application/grpc"
    )
    body = message(etcdserverpb.RangeRequest(key=bytes(16_000)))
    for number in range(1, 2400, 2):
        connection.data_received(frame(HEADERS, END_HEADERS, number, head))
        connection.data_received(frame(DATA, END_STREAM, number, body))
    await settle()
    assert 0 < len(started) < 1000
    may_end.set()
    await settle()
    assert len(wire.frames(DATA)) == 1200
