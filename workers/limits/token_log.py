"""The token log of a rate, by which producers take tokens without a clock. No I/O.

Its first key is the steward's balance: a bucket, and after a blank the number of tokens that it
lacks of the burst. A producer appends a key with the tokens that it takes, on the condition that
the sum of the token log stays within the burst (`direct_admission`). A bucket only gains with
time, so that sum is never less than what the bucket lacks.

The steward takes these tokens from its bucket when it hears of them. Later it settles the token
log: it replaces the keys that it has heard of with a new balance. Until then the key of the bucket
says SEE_TOKEN_LOG; any other bucket includes the keys of its token log.

A worker that postpones an unstarted job appends a refund, which adds nothing to the sum. Only a
steward that sees it arrive applies it, so a refund can be lost but never doubled.
"""

import re
from collections.abc import Iterable

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, CompareResult, CompareTarget, TxnOp
from coord.workers.jobs.keys import Places
from coord.workers.limits.bucket import Bucket, decode_bucket, encode_bucket

BALANCE = b""  # the name of the first key
_REFUND = re.compile(rb"refund (\d+) 0")


def refund_op(places: Places, limit: str, units: int) -> TxnOp:
    """Build the operation that returns unused tokens; the job's admission must end with it."""
    return ops.put(places.spent(limit), b"refund %d 0" % units, sequence=True)


def refund_in(value: bytes) -> int:
    """Return how many tokens a token log key gives back; 0 unless it is a refund."""
    refund = _REFUND.fullmatch(value)
    return int(refund[1]) if refund else 0


def units_in(value: bytes) -> int:
    """Parse the number of tokens from the value of a token log key; 1 if it has none."""
    number = value.rpartition(b" ")[2]
    return int(number) if number.isdigit() else 1


def bucket_in(balance: bytes) -> Bucket | None:
    """Return the bucket of a balance; None if the value is not one."""
    return decode_bucket(balance.rpartition(b" ")[0])


def units_after(entries: Iterable[KeyValue], revision: int) -> int:
    """Sum the tokens in the token log entries that were written after a revision."""
    return sum(units_in(kv.value) for kv in entries if kv.mod_revision > revision)


def settlement_ops(
    places: Places, limit: str, revision: int, left: Bucket | None, lacking: int = 0
) -> tuple[TxnOp, ...]:
    """Build the operations that store a bucket, and delete the token log entries it includes.

    Args:
        places: the keys of the space.
        limit: the name of the limit.
        revision: the bucket includes what producers have taken up to this revision.
        left: the bucket; None to delete a full one.
        lacking: how many tokens it lacks of the burst.
    """
    token_log = places.spent(limit)
    key = places.bucket(limit)
    first = ops.key_after(token_log)
    end = ops.prefix_end(token_log)
    # A producer may have taken tokens after `revision`. Its entry must then stay, and so must
    # SEE_TOKEN_LOG in the bucket's key.
    no_newer_entries = Compare(first, CompareTarget.MOD, CompareResult.LESS, revision + 1, end)
    delete_included = ops.delete(first, range_end=token_log + b"%016x" % (revision + 1))
    balance_op: TxnOp = ops.delete(token_log)
    bucket_op: TxnOp = ops.delete(key)
    if left is not None:
        value = encode_bucket(left)
        balance_op = ops.put(token_log, b"%b %d" % (value, lacking))
        bucket_op = ops.put(key, value)
    return balance_op, ops.txn(
        [no_newer_entries], [ops.delete(first, range_end=end), bucket_op], [delete_included]
    )
