"""Lists the folders in a range with the number of their keys, a bounded page at a time.

The work grows with the number of folders, not of keys. This never runs in a log entry, so members
of different versions may charge different costs.
"""

from coord.protocol.folders import folder_of
from coord.protocol.requests import FoldersReply, Range
from coord.store.mvcc.keyspace import Keyspace
from coord.store.scan import next_bytes
from coord.store.spans import high_of

PAGE_FOLDERS = 512
FOLDER_WORK = 8  # finding and counting a folder takes as long as scanning this many keys


def read_folders(space: Keyspace, op: Range) -> FoldersReply:
    """Answer a Range with `folder_depth`, from the current keys.

    Raises:
        Rejection: the earlier reads of its transaction have used up the budget.
    """
    space.account.check_scans()
    low = op.key
    high = high_of(op.range_end) if op.range_end else next_bytes(op.key)
    names: list[bytes] = []
    counts: list[int] = []
    while (high is None or low < high) and (kvs := space.first(low, high, 1)):
        if len(names) == PAGE_FOLDERS:
            break
        name, end = folder_of(kvs[0].key, op.folder_depth)
        names.append(name)
        counts.append(space.count(low, end if high is None else min(end, high)))
        low = end
        space.meter.spend(FOLDER_WORK)
    else:
        low = b""  # the range is exhausted, so there is no next page
    space.account.charge_keys(FOLDER_WORK * len(names))
    return FoldersReply(space.revision, tuple(names), tuple(counts), low)
