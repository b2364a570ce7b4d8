"""`coord txn`: run several operations in one transaction."""

import sys
from collections.abc import Iterator
from typing import Any

import click

import coord
from coord.cli.connection import with_client
from coord.cli.keys.delete import delete_json, print_delete
from coord.cli.keys.get import get_json, print_get
from coord.cli.keys.put import print_put, put_json
from coord.cli.keys.txn_text import parse_compare, parse_operation, split_parts
from coord.cli.output import Format, header_json, print_bytes, print_result, print_table, write_out
from coord.process.text_files import read_text_input
from coord.protocol.requests import DeleteReply, PutReply, RangeReply, TxnOpReply, TxnReply

_PROMPTS = ("compares:", "success requests (get, put, del):", "failure requests (get, put, del):")


@click.command(name="txn")
@click.option("-i", "--interactive", is_flag=True, help="Prompt for each part.")
@write_out()
@with_client
def txn(client: coord.Client, form: Format, interactive: bool) -> None:
    """Read a transaction from standard input and run it atomically.

    The input has three parts, each followed by an empty line: conditions, operations to run if all
    conditions are true, and operations to run otherwise. Prints SUCCESS or FAILURE, then the result
    of each operation, separated by empty lines.

    A condition compares a key's val, ver, create, mod or lease using =, !=, < or >. The operations
    are put, get and del, and accept the same options as those commands.

    \b
    Example, take a lock that nobody holds:
        coord txn <<'END'
        create("lock") = "0"

        put lock "me"

        get lock

        END
    """
    lines = _prompt_for_lines() if interactive else read_text_input().split("\n")
    compares, success, failure = split_parts(lines)
    reply = client.txn(
        [parse_compare(line) for line in compares],
        [parse_operation(line) for line in success],
        [parse_operation(line) for line in failure],
    )

    def print_rows() -> None:
        answers = [
            (type(op_reply).__name__.removesuffix("Reply"), str(op_reply))
            for op_reply in reply.replies
        ]
        print_table(("outcome", "SUCCESS" if reply.succeeded else "FAILURE"), answers)

    print_result(form, lambda: _txn_json(reply), lambda: _print_txn(reply), print_rows)


def _prompt_for_lines() -> Iterator[str]:
    """Yield the lines of standard input, with a prompt before each part."""
    for prompt in _PROMPTS:
        click.echo(prompt)
        for line in sys.stdin:
            yield line
            if not line.strip():
                break


def _print_txn(reply: TxnReply) -> None:
    print_bytes(b"SUCCESS" if reply.succeeded else b"FAILURE")
    for op_reply in reply.replies:
        print_bytes(b"")
        _print_reply(op_reply)


def _print_reply(reply: TxnOpReply) -> None:
    match reply:
        case PutReply():
            print_put(reply)
        case DeleteReply():
            print_delete(reply)
        case RangeReply():
            print_get(reply)
        case _:
            raise AssertionError(f"unexpected answer {type(reply).__name__}")


def _txn_json(reply: TxnReply) -> dict[str, Any]:
    return {
        "header": header_json(reply.revision),
        "succeeded": reply.succeeded,
        "responses": [{"Response": _reply_json(op_reply)} for op_reply in reply.replies],
    }


def _reply_json(reply: TxnOpReply) -> dict[str, Any]:
    match reply:
        case PutReply():
            return {"ResponsePut": put_json(reply)}
        case DeleteReply():
            return {"ResponseDeleteRange": delete_json(reply)}
        case RangeReply():
            return {"ResponseRange": get_json(reply)}
        case _:
            raise AssertionError(f"unexpected answer {type(reply).__name__}")
