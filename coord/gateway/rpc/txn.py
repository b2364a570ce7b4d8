"""Translates key operations between etcd's messages and the cluster's, and checks them.

The checks have etcd's order, so that a request with two errors gets the same message as in etcd.
"""

from collections.abc import Iterable

from coord.gateway.faults import Code, Fault, fault
from coord.gateway.messages import Message, etcdserverpb, mvccpb
from coord.protocol.model import KeyValue
from coord.protocol.requests import (
    ClaimReply,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    DeleteReply,
    FoldersReply,
    GiveBackReply,
    Put,
    PutReply,
    Range,
    RangeReply,
    SizeReply,
    SortOrder,
    SortTarget,
    Txn,
    TxnOp,
    TxnOpReply,
    TxnReply,
)

OPS_MAX = 128  # etcd's default; its clients split longer transactions
_REVISION_MAX = 2**63 - 1

_KeyValue = mvccpb.KeyValue
_Header = etcdserverpb.ResponseHeader
_Op = etcdserverpb.ResponseOp
_RangeResponse = etcdserverpb.RangeResponse
_PutResponse = etcdserverpb.PutResponse
_DeleteResponse = etcdserverpb.DeleteRangeResponse
_TxnResponse = etcdserverpb.TxnResponse

_EMPTY_KEY = "key is not provided"


# --- checks -------------------------------------------------------------------------------------


def check_range(request: Message) -> None:
    """Refuse an invalid read."""
    if not request.key:
        raise fault(Code.INVALID_ARGUMENT, _EMPTY_KEY)
    if not 0 <= request.sort_order <= SortOrder.DESCEND:
        raise fault(Code.INVALID_ARGUMENT, "invalid sort option")
    if not 0 <= request.sort_target <= SortTarget.VALUE:
        raise fault(Code.INVALID_ARGUMENT, "invalid sort option")


def check_put(request: Message) -> None:
    """Refuse an invalid write."""
    if not request.key:
        raise fault(Code.INVALID_ARGUMENT, _EMPTY_KEY)
    if request.ignore_value and request.value:
        raise fault(Code.INVALID_ARGUMENT, "value is provided")
    if request.ignore_lease and request.lease:
        raise fault(Code.INVALID_ARGUMENT, "lease is provided")


def check_delete(request: Message) -> None:
    """Refuse an invalid delete."""
    if not request.key:
        raise fault(Code.INVALID_ARGUMENT, _EMPTY_KEY)


def check(request: Message, budget: int = OPS_MAX) -> None:
    """Refuse a transaction with an invalid operation, or with lists longer than `budget`."""
    longest = max(len(request.compare), len(request.success), len(request.failure))
    if longest > budget:
        raise fault(Code.INVALID_ARGUMENT, "too many operations in txn request")
    if not all(compare.key for compare in request.compare):
        raise fault(Code.INVALID_ARGUMENT, _EMPTY_KEY)
    for branch in (request.success, request.failure):
        for op in branch:
            _check_op(op, budget - longest)


def _check_op(op: Message, budget: int) -> None:
    kind = op.WhichOneof("request")
    if kind == "request_range":
        check_range(op.request_range)
    elif kind == "request_put":
        check_put(op.request_put)
    elif kind == "request_delete_range":
        check_delete(op.request_delete_range)
    elif kind == "request_txn":
        check(op.request_txn, budget)
    else:
        raise fault(Code.INVALID_ARGUMENT, "key not found")


# --- from etcd's messages -----------------------------------------------------------------------


def lease_of(lease: int) -> int:
    """Return the lease id; a negative one cannot exist."""
    if lease < 0:
        raise fault(Code.NOT_FOUND, "requested lease not found")
    return lease


def range_of(request: Message) -> Range:
    """Return the read for a message."""
    newest_mod = request.max_mod_revision
    newest_create = request.max_create_revision
    # No revision is below a negative bound. A bound that no revision can reach has the same result.
    is_nothing = newest_mod < 0 or newest_create < 0
    return Range(
        request.key,
        request.range_end,
        max(request.limit, 0),
        max(request.revision, 0),
        SortOrder(request.sort_order),
        SortTarget(request.sort_target),
        request.keys_only,
        request.count_only,
        _REVISION_MAX if is_nothing else _bound(request.min_mod_revision),
        max(newest_mod, 0),
        _bound(request.min_create_revision),
        max(newest_create, 0),
    )


def _bound(revision: int) -> int:
    """Return a lower bound; a negative one excludes nothing, but counts as set.

    If any bound is set, the keys are sorted before the limit is applied, as in etcd.
    """
    return 1 if revision < 0 else revision


def parts_of(request: Message) -> tuple[list[Compare], list[TxnOp], list[TxnOp]]:
    """Return a transaction's compares and the operations of its two branches."""
    return (
        [_compare_of(compare) for compare in request.compare],
        [_op_of(op) for op in request.success],
        [_op_of(op) for op in request.failure],
    )


def _op_of(op: Message) -> TxnOp:
    kind = op.WhichOneof("request")
    if kind == "request_put":
        put = op.request_put
        return Put(
            put.key,
            put.value,
            lease_of(put.lease),
            put.prev_kv,
            put.ignore_value,
            put.ignore_lease,
        )
    if kind == "request_range":
        return range_of(op.request_range)
    if kind == "request_delete_range":
        delete = op.request_delete_range
        return DeleteRange(delete.key, delete.range_end, delete.prev_kv)
    compares, success, failure = parts_of(op.request_txn)
    return Txn(tuple(compares), tuple(success), tuple(failure))


_COMPARED = {
    CompareTarget.VERSION: "version",
    CompareTarget.CREATE: "create_revision",
    CompareTarget.MOD: "mod_revision",
    CompareTarget.VALUE: "value",
    CompareTarget.LEASE: "lease",
}


def _compare_of(compare: Message) -> Compare:
    try:
        target = CompareTarget(compare.target)
        result = CompareResult(compare.result)
        field = _COMPARED[target]
    except ValueError, KeyError:
        # etcd accepts these, and treats every such condition as true.
        raise Fault(Code.INVALID_ARGUMENT, "etcdserver: unknown compare") from None
    return Compare(compare.key, target, result, getattr(compare, field), compare.range_end)


# --- to etcd's messages -------------------------------------------------------------------------


def key_value(kv: KeyValue) -> Message:
    """Return one key as etcd's clients read it."""
    return _KeyValue(
        key=kv.key,
        create_revision=kv.create_revision,
        mod_revision=kv.mod_revision,
        version=kv.version,
        value=kv.value,
        lease=kv.lease,
    )


def range_response(reply: RangeReply | ClaimReply, header: Message) -> Message:
    """Return the answer to a read."""
    assert isinstance(reply, RangeReply), "only a read of claims has another answer"
    kvs = [key_value(kv) for kv in reply.kvs]
    return _RangeResponse(header=header, kvs=kvs, more=reply.more, count=reply.count)


def delete_response(reply: DeleteReply, header: Message) -> Message:
    """Return the answer to a delete."""
    prev_kvs = [key_value(kv) for kv in reply.prev_kvs]
    return _DeleteResponse(header=header, deleted=reply.deleted, prev_kvs=prev_kvs)


def txn_response(reply: TxnReply, header: Message, request: Message) -> Message:
    """Return the answer to a transaction."""
    branch = request.success if reply.succeeded else request.failure
    responses = list(_op_responses(reply.replies, branch))
    return _TxnResponse(header=header, succeeded=reply.succeeded, responses=responses)


def _op_responses(replies: Iterable[TxnOpReply], branch: Iterable[Message]) -> Iterable[Message]:
    for reply, op in zip(replies, branch, strict=True):
        if isinstance(reply, TxnReply):
            nested = txn_response(reply, _Header(), op.request_txn)
            yield _Op(response_txn=nested)
            continue
        header = _Header(revision=reply.revision)
        if isinstance(reply, PutReply):
            prev_kv = None if reply.prev_kv is None else key_value(reply.prev_kv)
            yield _Op(response_put=_PutResponse(header=header, prev_kv=prev_kv))
        elif isinstance(reply, DeleteReply):
            yield _Op(response_delete_range=delete_response(reply, header))
        else:
            assert not isinstance(reply, GiveBackReply | SizeReply | FoldersReply), (
                "never requested"
            )
            yield _Op(response_range=range_response(reply, header))
