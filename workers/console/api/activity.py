"""Who has changed what, with the request that undoes it where there is one."""

from typing import Annotated, Any

import msgspec
from starlette.requests import Request

from coord.workers.console.console import Console, console_of
from coord.workers.console.needs import Offer
from coord.workers.console.operation import (
    After,
    operation,
)
from coord.workers.jobs.activity import Activity

PAGE_RECORDS = 100
MARKS_MAX = 200
_RECORD = {each.name: each.type for each in msgspec.structs.fields(Activity)}
_OPPOSITES = {
    ("queue", "pause"): "resume",
    ("queue", "resume"): "pause",
    ("gate", "open"): "shut",
}


@operation(
    "GET /activity",
    released=True,
    answer={"records": [_RECORD | {"id": str, "undo": Offer | None}], "after": str},
)
async def list_activity(
    request: Request,
    text: str = "",
    kind: str | None = None,
    name: str | None = None,
    after: After = "",
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_RECORDS)] = PAGE_RECORDS,
) -> dict[str, Any]:
    """Return the newest records that have all words of `text`, and the `kind` and `name` given."""
    records: list[dict[str, Any]] = []
    changed_later: set[tuple[str, str]] = set()
    async for record_id, each in console_of(request).jobs.activity.newest():
        subjects = {(each.kind, one) for one in each.names}
        is_wanted = kind in (None, each.kind) and name in (None, *each.names)
        if is_wanted and each.has(text) and (not after or record_id < after):
            if len(records) == limit:
                return {"records": records, "after": records[-1]["id"]}
            is_last = each.count == 1 and not subjects & changed_later
            undo = await _undo(console_of(request), each) if is_last else None
            records.append(msgspec.structs.asdict(each) | {"id": record_id, "undo": undo})
        changed_later |= subjects
    return {"records": records, "after": ""}


async def marks_since(console: Console, unix_ms: int, queue: str = "") -> list[dict[str, Any]]:
    """Return the newest changes since a time, for charts; with a queue, not those of others."""
    marks: list[dict[str, Any]] = []
    async for _, each in console.jobs.activity.newest():
        if not each.unix_ms:
            continue  # unreadable; the list shows it
        if each.unix_ms < unix_ms or len(marks) == MARKS_MAX:
            break
        queues = {name.partition(":")[0] for name in each.names}
        if not queue or each.kind not in ("queue", "job") or queue in queues:
            what = (
                f"{each.kind} {each.names[0]}" if each.count == 1 else f"{each.count} {each.kind}s"
            )
            marks.append(
                {"unix_ms": each.unix_ms, "kind": "act", "text": f"{each.by}: {each.action} {what}"}
            )
    return marks


async def _undo(console: Console, record: Activity) -> Offer | None:
    path = f"/api/v1/{record.kind}s/{record.names[0]}"
    subject = f"{record.kind} {record.names[0]}"
    if (record.kind, record.action) == ("gate", "signal"):
        signal = record.detail.partition("; ")[0]
        body = {"signal": signal, "withdraw": True}
        return Offer("Withdraw", f"{path}/signal", body, f"Withdraw {signal} from {subject}?")
    if record.kind == "schedule" and record.action in ("set", "pause", "resume", "remove"):
        versions = await console.schedules.history(record.names[0])
        # A program may have edited it since, without a record.
        if len(versions) > 1 and versions[-1].edit.at_unix_ms <= record.unix_ms:
            before, last = versions[-2:]
            body = {"to": before.number, "revision": last.revision if last.edit.schedule else 0}
            question = f"Undo the last edit of {subject} ({record.action} by {record.by})?"
            return Offer("Undo", f"{path}/undo", body, question)
    if opposite := _OPPOSITES.get((record.kind, record.action)):
        return Offer("Undo", f"{path}/{opposite}", question=f"{opposite.title()} {subject}?")
    return None
