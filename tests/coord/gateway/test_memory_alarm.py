"""A memory alarm is reported, but fails no probe."""

import json
from unittest.mock import AsyncMock, Mock

import pytest

from coord.gateway.messages import etcdserverpb
from coord.gateway.pages import health
from coord.gateway.rpc.maintenance import Maintenance
from coord.protocol.requests import MachineStatus, StatusReply
from coord.testing.local import in_loop


@pytest.mark.parametrize("alarm", [0, 1, 2])
@in_loop
async def test_status_and_health_name_the_alarm(alarm: int) -> None:
    numbers = dict.fromkeys(("node", "leader", "term", "commit_index", "applied_index"), 1)
    status = Mock(StatusReply, members=(), short_of_space=())
    status.configure_mock(machine=MachineStatus(memory_alarm=alarm), **numbers)
    caller = AsyncMock()
    caller.member.status.return_value = status
    caller.member.header = Mock(return_value=None)
    reply = await Maintenance().status(etcdserverpb.StatusRequest(), caller)
    assert any("memory" in each for each in reply.errors) == bool(alarm)
    assert not (await Maintenance().alarm(etcdserverpb.AlarmRequest(), caller)).alarms
    page = json.loads((await health(caller)).text)
    assert (page["health"], "memory" in page["reason"]) == ("true", bool(alarm))
