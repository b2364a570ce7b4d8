"""coord: a replicated store of revisioned keys with leases, watches and transactions.

    import coord

    with coord.connect() as client:
        client.put("greeting", "hello")

This module is the public API of the blocking client. `coord.aio` has the asyncio client, and
`coord.ops` the operations and conditions of transactions.
"""

import sys
from functools import partial
from typing import TYPE_CHECKING

from coord import aio
from coord.client import ops
from coord.client.blocking import Client, Session, Watch, connect
from coord.client.watch import WatchBatch
from coord.errors import (
    CoordError,
    Corruption,
    ErrorCode,
    HistoryCompacted,
    MaybeDone,
    Misuse,
    NotDone,
    ProtocolError,
    Refused,
    Unavailable,
)
from coord.old_names.moved import MovedModules, moved_attribute
from coord.protocol.model import Cause, Event, EventKind, KeyValue
from coord.protocol.requests import (
    Claim,
    ClaimReply,
    CompactReply,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    DeleteReply,
    GiveBack,
    GiveBackReply,
    HashReply,
    LeaseGrantReply,
    LeaseKeepAliveReply,
    LeaseListReply,
    LeaseRevokeReply,
    LeaseTimeToLiveReply,
    MemberStatus,
    Put,
    PutReply,
    Range,
    RangeReply,
    SortOrder,
    SortTarget,
    StatusReply,
    TransferReply,
    Txn,
    TxnOp,
    TxnReply,
)

__all__ = [
    "Cause",
    "Claim",
    "ClaimReply",
    "Client",
    "CompactReply",
    "Compare",
    "CompareResult",
    "CompareTarget",
    "CoordError",
    "Corruption",
    "DeleteRange",
    "DeleteReply",
    "ErrorCode",
    "Event",
    "EventKind",
    "GiveBack",
    "GiveBackReply",
    "HashReply",
    "HistoryCompacted",
    "KeyValue",
    "LeaseGrantReply",
    "LeaseKeepAliveReply",
    "LeaseListReply",
    "LeaseRevokeReply",
    "LeaseTimeToLiveReply",
    "MaybeDone",
    "MemberStatus",
    "Misuse",
    "NotDone",
    "ProtocolError",
    "Put",
    "PutReply",
    "Range",
    "RangeReply",
    "Refused",
    "Session",
    "SortOrder",
    "SortTarget",
    "StatusReply",
    "TransferReply",
    "Txn",
    "TxnOp",
    "TxnReply",
    "Unavailable",
    "Watch",
    "WatchBatch",
    "aio",
    "connect",
    "ops",
]

sys.meta_path.append(MovedModules())
if not TYPE_CHECKING:  # type checkers would accept any name
    __getattr__ = partial(moved_attribute, __name__)
