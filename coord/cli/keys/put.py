"""`coord put`: write one key."""

import sys
from typing import Any

import click

import coord
from coord import ops
from coord.cli.arguments import BYTES, LEASE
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
from coord.protocol.requests import Put, PutReply


@click.command(name="put")
@click.argument("key", type=BYTES)
@click.argument("value", type=BYTES, required=False)
@click.option(
    "--lease", type=LEASE, default="0", help="Attach the key to this lease (hexadecimal)."
)
@click.option("--prev-kv", is_flag=True, help="Also print the previous value.")
@click.option("--ignore-value", is_flag=True, help="Keep the current value; the key must exist.")
@click.option("--ignore-lease", is_flag=True, help="Keep the current lease; the key must exist.")
@write_out()
@with_client
def put(client: coord.Client, form: Format, **options: Any) -> None:
    """Write VALUE to KEY. Without VALUE, read it from standard input.

    Prints OK. If the value starts with a dash, put `--` before it.

    \b
    Example:
        coord put greeting hello
        coord put --lease 3513a202ebaf0c0d service/a 10.0.0.1:80
        coord put config < config.json
    """
    if options["value"] is None and not options["ignore_value"]:
        options["value"] = sys.stdin.buffer.read()
    op = put_op(**options)
    reply = client.put(
        op.key,
        op.value,
        lease=op.lease,
        prev_kv=op.prev_kv,
        ignore_value=op.ignore_value,
        ignore_lease=op.ignore_lease,
    )
    print_result(
        form,
        lambda: put_json(reply),
        lambda: print_put(reply),
        lambda: print_kvs_table([reply.prev_kv] if reply.prev_kv else []),
    )


def put_op(
    key: bytes,
    value: bytes | None,
    lease: int,
    prev_kv: bool,
    ignore_value: bool,
    ignore_lease: bool,
) -> Put:
    """Return the operation for these options; raise Misuse if they conflict."""
    return ops.put(
        key,
        value or b"",
        lease=lease,
        prev_kv=prev_kv,
        ignore_value=ignore_value,
        ignore_lease=ignore_lease,
    )


def print_put(reply: PutReply) -> None:
    """Print the answer in simple form."""
    print_bytes(b"OK")
    if reply.prev_kv is not None:
        print_bytes(reply.prev_kv.key, reply.prev_kv.value)


def put_json(reply: PutReply) -> dict[str, Any]:
    """Return the answer for JSON."""
    document: dict[str, Any] = {"header": header_json(reply.revision)}
    if reply.prev_kv is not None:
        document["prev_kv"] = kv_json(reply.prev_kv)
    return document
