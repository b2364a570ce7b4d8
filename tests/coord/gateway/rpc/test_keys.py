"""Keys over etcd's API: what is refused, and in which words."""

import grpc
import pytest

from tests.coord.gateway.api import Api, etcdserverpb
from tests.coord.gateway.streams import refusal

pytestmark = pytest.mark.integration

rpc = etcdserverpb
INVALID = grpc.StatusCode.INVALID_ARGUMENT


def put_op(key: bytes) -> object:
    return rpc.RequestOp(request_put=rpc.PutRequest(key=key))


@pytest.mark.parametrize(
    ("method", "request_", "code", "words"),
    [
        ("Put", rpc.PutRequest(), INVALID, "key is not provided"),
        ("Range", rpc.RangeRequest(), INVALID, "key is not provided"),
        ("DeleteRange", rpc.DeleteRangeRequest(), INVALID, "key is not provided"),
        ("Put", rpc.PutRequest(key=b"a", value=b"1", ignore_value=True), INVALID,
         "value is provided"),
        ("Put", rpc.PutRequest(key=b"a", lease=1, ignore_lease=True), INVALID,
         "lease is provided"),
        ("Put", rpc.PutRequest(key=b"missing", ignore_value=True), INVALID, "key not found"),
        ("Put", rpc.PutRequest(key=b"a", lease=4242), grpc.StatusCode.NOT_FOUND,
         "requested lease not found"),
        ("Put", rpc.PutRequest(key=b"a", lease=-1), grpc.StatusCode.NOT_FOUND,
         "requested lease not found"),
        ("Range", rpc.RangeRequest(key=b"a", revision=1 << 40), grpc.StatusCode.OUT_OF_RANGE,
         "mvcc: required revision is a future revision"),
        ("Compact", rpc.CompactionRequest(revision=1 << 40), grpc.StatusCode.OUT_OF_RANGE,
         "mvcc: required revision is a future revision"),
        ("Txn", rpc.TxnRequest(success=[put_op(b"a"), put_op(b"a")]), INVALID,
         "duplicate key given in txn request"),
        ("Txn", rpc.TxnRequest(success=[put_op(b"%d" % i) for i in range(129)]), INVALID,
         "too many operations in txn request"),
        ("Txn", rpc.TxnRequest(compare=[rpc.Compare()]), INVALID, "key is not provided"),
        ("Txn", rpc.TxnRequest(success=[rpc.RequestOp()]), INVALID, "key not found"),
        ("Put", rpc.PutRequest(key=b"a", value=bytes(1_600_000)), INVALID, "request is too large"),
    ],
)  # fmt: skip
def test_a_refusal_has_etcds_code_and_words(
    api: Api, method: str, request_: object, code: grpc.StatusCode, words: str
) -> None:
    found = refusal(lambda: getattr(api.KV, method)(request_))
    assert found == (code, f"etcdserver: {words}")


def test_a_compaction_at_the_beginning_succeeds_while_nothing_is_compacted(
    fresh_gateway: str,
) -> None:
    with Api(fresh_gateway) as api:
        assert api.KV.Compact(rpc.CompactionRequest(revision=0)).header.revision == 1
        for key in (b"a", b"b", b"c"):
            api.KV.Put(rpc.PutRequest(key=key))
        api.KV.Compact(rpc.CompactionRequest(revision=3))
        words = "etcdserver: mvcc: required revision has been compacted"
        found = refusal(lambda: api.KV.Compact(rpc.CompactionRequest(revision=0)))
        assert found == (grpc.StatusCode.OUT_OF_RANGE, words)


def test_headers_tell_the_cluster_the_member_and_the_revision(api: Api, name: bytes) -> None:
    put = api.KV.Put(rpc.PutRequest(key=name)).header
    read = api.KV.Range(rpc.RangeRequest(key=name)).header
    assert put == read
    assert 0 not in {put.cluster_id, put.member_id, put.revision, put.raft_term}
    assert api.Cluster.MemberList(rpc.MemberListRequest()).header.revision == 0


def test_more_keys_than_fit_one_answer_of_the_cluster_come_whole(api: Api, name: bytes) -> None:
    for i in range(40):
        api.KV.Put(rpc.PutRequest(key=name + b"%02d" % i, value=bytes(1_000_000)))
    found = api.KV.Range(rpc.RangeRequest(key=name, range_end=name + b"\xff"))
    assert (found.count, len(found.kvs), found.more) == (40, 40, False)


def test_a_transaction_names_the_first_of_its_faults_as_etcd_3_6_does(gateway: str) -> None:
    put = {"request_put": {"key": b"faults", "lease": 404}}
    read = {"request_range": {"key": b"faults", "revision": 2**60}}
    with Api(gateway) as api:

        def words(*ops: object) -> str:
            return refusal(lambda: api.KV.Txn(etcdserverpb.TxnRequest(success=ops)))[1]

        assert "lease not found" in words(put, read)
        assert "future revision" in words(read, put)
