"""`coord del`: delete keys."""

from typing import Any

import click

import coord
from coord import ops
from coord.cli.arguments import BYTES
from coord.cli.connection import with_client
from coord.cli.output import (
    Format,
    header_json,
    kv_json,
    print_bytes,
    print_kvs_table,
    print_result,
    write_out,
)
from coord.protocol.requests import DeleteRange, DeleteReply


@click.command(name="del")
@click.argument("key", type=BYTES)
@click.argument("range_end", type=BYTES, required=False)
@click.option("--prefix", is_flag=True, help="Delete all keys that start with KEY.")
@click.option("--from-key", is_flag=True, help="Delete KEY and all keys that sort after it.")
@click.option("--prev-kv", is_flag=True, help="Also print the deleted keys and values.")
@write_out()
@with_client
def delete(client: coord.Client, form: Format, **options: Any) -> None:
    """Delete KEY, or the keys in the range [KEY, RANGE_END).

    Prints the number of deleted keys.

    \b
    Example:
        coord del greeting
        coord del --prefix config/
        coord del a c          # a and b..., not c
    """
    op = delete_op(**options)
    reply = client.delete(op.key, range_end=op.range_end or None, prev_kv=op.prev_kv)
    print_result(
        form,
        lambda: delete_json(reply),
        lambda: print_delete(reply),
        lambda: print_kvs_table(reply.prev_kvs),
    )


def delete_op(
    key: bytes, range_end: bytes | None, prefix: bool, from_key: bool, prev_kv: bool
) -> DeleteRange:
    """Return the operation for these options; raise Misuse if they conflict."""
    return ops.delete(key, range_end=range_end, prefix=prefix, from_key=from_key, prev_kv=prev_kv)


def print_delete(reply: DeleteReply) -> None:
    """Print the answer in simple form."""
    print_bytes(str(reply.deleted).encode())
    for kv in reply.prev_kvs:
        print_bytes(kv.key, kv.value)


def delete_json(reply: DeleteReply) -> dict[str, Any]:
    """Return the answer for JSON."""
    return {
        "header": header_json(reply.revision),
        "deleted": reply.deleted,
        "prev_kvs": [kv_json(kv) for kv in reply.prev_kvs],
    }
