"""`coord get`: read keys."""

from typing import Any

import click

import coord
from coord import ops
from coord.cli.arguments import BYTES, COUNT, REVISION
from coord.cli.connection import with_client
from coord.cli.output import (
    Format,
    header_json,
    kv_json,
    print_bytes,
    print_kvs_table,
    print_result,
    warn_cut,
    write_out,
)
from coord.client import large_reads
from coord.protocol.requests import Range, RangeReply, SortOrder, SortTarget

_TARGETS = {
    "CREATE": SortTarget.CREATE,
    "KEY": SortTarget.KEY,
    "MODIFY": SortTarget.MOD,
    "VALUE": SortTarget.VALUE,
    "VERSION": SortTarget.VERSION,
}
_ORDERS = {"ASCEND": SortOrder.ASCEND, "DESCEND": SortOrder.DESCEND}


@click.command(name="get")
@click.argument("key", type=BYTES)
@click.argument("range_end", type=BYTES, required=False)
@click.option(
    "--prefix", is_flag=True, help="Read all keys that start with KEY; an empty KEY means all keys."
)
@click.option("--from-key", is_flag=True, help="Read KEY and all keys that sort after it.")
@click.option("--rev", type=REVISION, default=0, help="Read the state at this revision.")
@click.option("--limit", type=COUNT, default=0, help="Maximum number of keys.")
@click.option(
    "--sort-by", type=click.Choice(list(_TARGETS), case_sensitive=False), help="Field to sort by."
)
@click.option("--order", type=click.Choice(list(_ORDERS), case_sensitive=False), help="Sort order.")
@click.option("--keys-only", is_flag=True, help="Print only keys, without values.")
@click.option("--count-only", is_flag=True, help="Print only the number of keys.")
@click.option(
    "--print-value-only", is_flag=True, help="Print only the values. Applies to -w simple."
)
@click.option(
    "--serializable",
    is_flag=True,
    help="Read one node's state: faster, but may be stale.",
)
@write_out()
@with_client
def get(
    client: coord.Client, form: Format, print_value_only: bool, serializable: bool, **options: Any
) -> None:
    """Read KEY, or the keys in the range [KEY, RANGE_END).

    Prints each key on one line and its value on the next. Prints nothing if there is no such key.

    \b
    Example:
        coord get greeting
        coord get --prefix config/ --keys-only
        coord get --prefix job/ --sort-by CREATE --order DESCEND --limit 10
        coord get greeting --rev 4 -w json
    """
    op = get_op(**options)

    def ask(part: Range) -> RangeReply:
        return client.get(part.key, serializable=serializable, **large_reads.options(part))

    reply = large_reads.read(ask, large_reads.request_range(op))

    def print_text() -> None:
        if op.count_only:
            print_bytes(str(reply.count).encode())
        elif print_value_only:
            print_bytes(*(kv.value for kv in reply.kvs))
        else:
            print_get(reply)

    print_result(
        form,
        lambda: get_json(reply),
        print_text,
        None if op.count_only else lambda: print_kvs_table(reply.kvs),
    )
    warn_cut(reply.more and not op.count_only, op.limit, "keys")


def get_op(
    key: bytes,
    range_end: bytes | None,
    prefix: bool,
    from_key: bool,
    rev: int,
    limit: int,
    sort_by: str | None,
    order: str | None,
    keys_only: bool,
    count_only: bool,
) -> Range:
    """Return the operation for these options; raise Misuse if they conflict."""
    return ops.get(
        key,
        range_end=range_end,
        prefix=prefix,
        from_key=from_key,
        limit=limit,
        revision=rev,
        sort_order=_order(order, sort_by),
        sort_target=_TARGETS[sort_by.upper()] if sort_by else SortTarget.KEY,
        keys_only=keys_only,
        count_only=count_only,
    )


def _order(order: str | None, sort_by: str | None) -> SortOrder:
    """Return the requested order.

    It must be explicit, because members otherwise apply the limit before they sort.
    """
    if order is None:
        return SortOrder.ASCEND if sort_by else SortOrder.NONE
    return _ORDERS[order.upper()]


def print_get(reply: RangeReply) -> None:
    """Print the answer in simple form."""
    print_bytes(*(*(kv.key, kv.value) for kv in reply.kvs))


def get_json(reply: RangeReply) -> dict[str, Any]:
    """Return the answer for JSON."""
    return {
        "header": header_json(reply.revision),
        "kvs": [kv_json(kv) for kv in reply.kvs],
        "more": reply.more,
        "count": reply.count,
    }
