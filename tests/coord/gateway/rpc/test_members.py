"""Members and maintenance over etcd's API."""

import hashlib

import grpc
import pytest

from tests.coord.gateway.api import Api, etcdserverpb, healthpb
from tests.coord.gateway.streams import refusal

pytestmark = pytest.mark.integration

rpc = etcdserverpb


def test_the_only_member_leads_and_says_so(api: Api) -> None:
    status = api.Maintenance.Status(rpc.StatusRequest())
    assert status.leader == status.header.member_id
    assert all(part.isdecimal() for part in status.version.split("."))
    (member,) = api.Cluster.MemberList(rpc.MemberListRequest()).members
    assert status.leader == member.ID
    assert member.peerURLs[0].startswith("http://127.0.0.1:")


def test_the_hash_of_keys_is_that_of_a_revision(api: Api, name: bytes) -> None:
    revision = api.KV.Put(rpc.PutRequest(key=name)).header.revision
    then = api.Maintenance.HashKV(rpc.HashKVRequest(revision=revision)).hash
    api.KV.Put(rpc.PutRequest(key=name))
    assert api.Maintenance.HashKV(rpc.HashKVRequest(revision=revision)).hash == then
    assert api.Maintenance.HashKV(rpc.HashKVRequest()).hash != then
    code, _ = refusal(lambda: api.Maintenance.HashKV(rpc.HashKVRequest(revision=1 << 40)))
    assert code is grpc.StatusCode.OUT_OF_RANGE


def test_a_snapshot_is_whole_pages_and_their_hash(api: Api) -> None:
    blobs = [each.blob for each in api.Maintenance.Snapshot(rpc.SnapshotRequest())]
    content = b"".join(blobs)
    assert len(content) % 512 == 32
    assert hashlib.sha256(content[:-32]).digest() == content[-32:]


def test_no_alarm_stands_and_nothing_needs_defragmenting(api: Api) -> None:
    assert not api.Maintenance.Alarm(rpc.AlarmRequest()).alarms
    assert not api.Maintenance.Defragment(rpc.DefragmentRequest()).HasField("header")


def test_a_leader_is_moved_only_to_a_member(api: Api) -> None:
    unknown = rpc.MoveLeaderRequest(targetID=4242)
    assert refusal(lambda: api.Maintenance.MoveLeader(unknown)) == (
        grpc.StatusCode.FAILED_PRECONDITION, "etcdserver: bad leader transferee",
    )  # fmt: skip


def test_members_that_are_not_there_cannot_be_changed(api: Api) -> None:
    unknown = rpc.MemberRemoveRequest(ID=4242)
    assert refusal(lambda: api.Cluster.MemberRemove(unknown)) == (
        grpc.StatusCode.NOT_FOUND, "etcdserver: member not found",
    )  # fmt: skip
    nowhere = rpc.MemberAddRequest(peerURLs=["nonsense"])
    assert refusal(lambda: api.Cluster.MemberAdd(nowhere)) == (
        grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: given member URLs are invalid",
    )  # fmt: skip


def test_the_server_says_that_it_serves(api: Api) -> None:
    assert api.Health.Check(healthpb.HealthCheckRequest()).status == 1
