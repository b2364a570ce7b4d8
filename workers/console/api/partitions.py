"""Show partitioners, and who holds each of their items. Nothing is changed."""

from collections import Counter
from itertools import batched
from typing import Literal

import msgspec
from starlette.requests import Request

from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.recipes.partitions.keys import CLAIMS, ERRORS, ITEMS, MEMBERS
from coord.recipes.partitions.status import PartitionStatus, read_partition_status
from coord.recipes.parts.declarations import RecipeKind
from coord.recipes.parts.paging import read_each
from coord.recipes.queue import id_bytes
from coord.workers.console.console import console_of
from coord.workers.console.coordination.display import error_text, key_text, lease_text, parse_key
from coord.workers.console.coordination.key_space import KeySpace
from coord.workers.console.operation import After, operation

PAGE_ROWS = 50
ItemState = Literal["held", "unheld", "failing"]


class PartitionerRow(msgspec.Struct):
    """A partitioner with its numbers of items and members. A failing item is also held."""

    prefix: str
    items: int
    members: int
    held: int
    failing: int


class PartitionerPage(msgspec.Struct):
    """A page of partitioners."""

    partitioners: list[PartitionerRow]
    after: str


class PartitionMember(msgspec.Struct):
    """A live member, and the number of items that it holds."""

    name: str
    lease: str
    held: int


class PartitionItem(msgspec.Struct):
    """An item with its holder. The other fields are set if its work fails or does not stop."""

    name: str
    state: ItemState
    holder: str
    error: str = ""
    since_unix_ms: int = 0
    attempts: int = 0


class PartitionerDetails(msgspec.Struct):
    """A partitioner's members, a page of its matching items, and the `counts` of all by state."""

    members: list[PartitionMember]
    items: list[PartitionItem]
    counts: dict[str, int]
    after: str


@operation("GET /partitions")
async def list_partitioners(request: Request, after: After = "") -> PartitionerPage:
    """Return a page of the partitioners that programs declare, and that the user may read."""
    space = await KeySpace.of(console_of(request).jobs)
    start = parse_key(after)
    declared = {each.prefix for each in await space.read_declarations(RecipeKind.PARTITIONER)}
    prefixes = sorted(
        prefix for prefix in declared if prefix >= start and space.may_read_all(prefix)
    )
    page = prefixes[:PAGE_ROWS]
    places = (ITEMS, MEMBERS, CLAIMS, ERRORS)
    reads = [
        ops.get(prefix + place + b"/", prefix=True, count_only=True)
        for prefix in page
        for place in places
    ]
    counts = (reply.count for reply in await read_each(space.client, reads))
    rows = [
        PartitionerRow(key_text(prefix), *own_counts)
        for prefix, own_counts in zip(page, batched(counts, len(places), strict=True), strict=True)
    ]
    return PartitionerPage(rows, key_text(prefixes[PAGE_ROWS]) if prefixes[PAGE_ROWS:] else "")


@operation("GET /partitions/details")
async def show_partitioner(
    request: Request,
    prefix: str,
    state: ItemState | None = None,
    search: str = "",
    after: After = "",
) -> PartitionerDetails:
    """Return the members and items of the partitioner at `prefix`.

    `search` is a part of the name of an item or of its holder.
    """
    space = await KeySpace.of(console_of(request).jobs)
    raw_prefix = ops.key_bytes(parse_key(prefix))
    # All keys under the prefix are read, so it must not be just any prefix.
    declared = await space.read_declarations(RecipeKind.PARTITIONER, prefix=raw_prefix + b"\0")
    if not declared:
        raise Refused(
            f"no partitioner that you may read is declared at {prefix!r:.100}",
            ErrorCode.KEY_NOT_FOUND,
        )
    status = await read_partition_status(space.client, raw_prefix)
    items = [_describe_item(status, name) for name in (*status.holders, *status.unheld)]
    matches = sorted(
        (
            item
            for item in items
            if item.name >= after
            and state in (None, item.state)
            and search.casefold() in f"{item.name} {item.holder}".casefold()
        ),
        key=lambda item: item.name,
    )
    return PartitionerDetails(
        members=[
            PartitionMember(_text(member.name), lease_text(member.lease), member.held)
            for member in status.members
        ],
        items=matches[:PAGE_ROWS],
        counts=Counter(str(item.state) for item in items),
        after=matches[PAGE_ROWS].name if matches[PAGE_ROWS:] else "",
    )


def _describe_item(status: PartitionStatus, name: str) -> PartitionItem:
    holder = _text(status.holders.get(name, ""))
    if (failure := status.failures.get(name)) is None:
        return PartitionItem(_text(name), "held" if name in status.holders else "unheld", holder)
    error = error_text(failure.error)
    return PartitionItem(
        _text(name), "failing", holder, error, failure.since_unix_ms, failure.attempts
    )


def _text(name: str) -> str:
    return key_text(id_bytes(name))
