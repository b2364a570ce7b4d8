"""A serializable read sees what its endpoint has acknowledged, if the cluster can tell."""

from typing import Any

import pytest

from coord.errors import ErrorCode, Unavailable, error_from
from coord.gateway.messages import etcdserverpb
from coord.gateway.rpc.kv import read_all
from coord.protocol.requests import RangeReply
from coord.testing.local import LocalCluster, in_loop


class Behind:
    """A client whose member has yet to apply the last write."""

    def __init__(self, has_majority: bool) -> None:
        self.member, self.leader = LocalCluster().client(), LocalCluster().client()
        self.has_majority = has_majority

    async def get(self, key: bytes, serializable: bool = False, **options: Any) -> RangeReply:
        if not (serializable or self.has_majority):
            raise Unavailable("no leader", ErrorCode.NO_LEADER)
        if serializable and options.get("revision"):
            raise error_from(ErrorCode.FUTURE_REVISION)
        return await (self.member if serializable else self.leader).get(key)


@pytest.mark.parametrize(
    ("has_majority", "is_pinned", "count"), [(True, False, 1), (True, True, 1), (False, False, 0)]
)
@in_loop
async def test_serializable_read_on_a_lagging_member_returns_the_expected_count(
    has_majority: bool, is_pinned: bool, count: int
) -> None:
    client: Any = Behind(has_majority)
    seen = (await client.leader.put("a")).revision
    request = etcdserverpb.RangeRequest(key=b"a", serializable=True, revision=seen * is_pinned)
    assert (await read_all(request, client, seen)).count == count
