"""`coord watch`: print changes as they happen."""

from typing import Any

import click

import coord
from coord.cli.arguments import BYTES, REVISION, lease_text
from coord.cli.connection import with_client
from coord.cli.output import Format, kv_json, print_bytes, print_result, readable, write_out
from coord.client.watch import WatchBatch
from coord.protocol.model import Event


@click.command(name="watch")
@click.argument("key", type=BYTES)
@click.argument("range_end", type=BYTES, required=False)
@click.option(
    "--prefix",
    is_flag=True,
    help="Watch all keys that start with KEY; an empty KEY means all keys.",
)
@click.option("--from-key", is_flag=True, help="Watch KEY and all keys that sort after it.")
@click.option(
    "--rev", type=REVISION, default=0, help="First revision to watch. 0 shows only new changes."
)
@click.option("--prev-kv", is_flag=True, help="Also print the previous value.")
@write_out()
@with_client
def watch(client: coord.Client, form: Format, key: bytes, rev: int, **options: Any) -> None:
    """Print every change to KEY, or to the keys in [KEY, RANGE_END), until Ctrl-C.

    Each change is printed as three lines: PUT or DELETE, the key, and the value. With --prev-kv,
    the previous key and value come before the new ones. No change is missed or repeated, even
    across reconnects and leader changes. The exit code is 1 if the required history has been
    compacted.

    \b
    Example:
        coord watch greeting
        coord watch --prefix config/ --rev 4      # from an earlier revision
        coord watch --prefix job/ -w json
    """
    with client.watch(key, start_revision=rev, **options) as changes:
        for batch in changes:
            _print_batch(batch, form)


def _print_batch(batch: WatchBatch, form: Format) -> None:
    print_result(
        form,
        lambda: _batch_json(batch),
        lambda: print_bytes(*(*_event_lines(event) for event in batch.events)),
        lambda: "\n".join(map(_event_row, batch.events)),
    )


def _event_lines(event: Event) -> list[bytes]:
    before = [event.prev_kv.key, event.prev_kv.value] if event.prev_kv is not None else []
    return [event.kind.name.encode(), *before, event.kv.key, event.kv.value]


def _event_row(event: Event) -> str:
    """One line per change; the column widths of a real table are not known in advance."""
    kv = event.kv
    lease = f" lease={lease_text(kv.lease)}" if kv.lease else ""
    cause = event.cause.name.lower().replace("_", " ")
    text = f"{kv.mod_revision:>10}  {event.kind.name:<6}  {cause:<10}  {readable(kv.key)}"
    return f"{text}  {readable(kv.value)}{lease}".rstrip()


def _batch_json(batch: WatchBatch) -> dict[str, Any]:
    return {
        "Header": {"revision": batch.revision},
        "Events": [_event_json(event) for event in batch.events],
        "CompactRevision": 0,
        "Canceled": False,
        "Created": False,
    }


def _event_json(event: Event) -> dict[str, Any]:
    document: dict[str, Any] = {
        "type": int(event.kind),
        "cause": event.cause.name.lower(),
        "kv": kv_json(event.kv),
    }
    if event.prev_kv is not None:
        document["prev_kv"] = kv_json(event.prev_kv)
    return document
