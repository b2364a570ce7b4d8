"""`/api/jobs`: search, show, retry, cancel and delete jobs; one, several, or all that match."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing
from typing import Any, Literal

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from coord.errors import CoordError, ErrorCode, Misuse, Refused
from coord.workers.app.handle import AsyncJobHandle
from coord.workers.app.json_form import as_json
from coord.workers.console.console import Console, console_of
from coord.workers.console.flows import journal_of
from coord.workers.console.redaction import redacted
from coord.workers.console.responses import (
    event_stream,
    get,
    int_parameter,
    post,
    read_body,
    server_event,
)
from coord.workers.jobs.cancelling import CHUNK_JOBS, WAITING, drop
from coord.workers.jobs.checks import UNIX_MS_MAX
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.encoded import described_args
from coord.workers.jobs.finding import Found, find_all, find_surely
from coord.workers.jobs.job import JobId
from coord.workers.jobs.listing import Page, search
from coord.workers.jobs.logs import follow_log
from coord.workers.jobs.states import State
from coord.workers.overview.facts import why_in_short
from coord.workers.pipelines.job_explaining import explain_job
from coord.workers.views.job_text import attempts_of, job_json
from coord.workers.views.pipeline_text import explanation_json

PAGE_JOBS = 50
PAGE_JOBS_MAX = 100
COUNT_JOBS = 2_000  # searched in one request to count jobs
ACT_JOBS = 256  # matching jobs that one request changes
IDS_MAX = 1_000
LINE_CHARS = 100
Action = Literal["retry", "cancel", "delete"]
APPLIES = {
    "retry": frozenset({State.DEAD}),
    "cancel": frozenset({State.HELD, *WAITING}),
    "delete": frozenset(State) - {State.HELD},
}
"""The states of jobs that each action applies to."""
COUNTED = frozenset({State.HELD, State.DEAD, *WAITING})
"""States that the store counts. Done, cancelled and expired jobs of a queue are not separated."""


class Match(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A search for jobs. All conditions must hold; empty ones always do.

    Attributes:
        queue: its queue is one of these.
        state: its state is one of these.
        name: name of its function.
        worker: the worker that runs or ran it.
        tag: one of its tags.
        text: part of its id, name, tags, arguments or errors, ignoring case.
        since_unix_ms: it was enqueued at this time or later.
        until_unix_ms: it was enqueued at this time or earlier; 0 for no limit.
    """

    queue: tuple[str, ...] = ()
    state: tuple[State, ...] = ()
    name: str = ""
    worker: str = ""
    tag: str = ""
    text: str = ""
    since_unix_ms: int = 0
    until_unix_ms: int = 0

    @property
    def is_plain(self) -> bool:
        """Whether it has only queues and states, so that the store can count the jobs."""
        return self == Match(self.queue, self.state)

    def __call__(self, found: Found) -> bool:
        """Whether a job matches; its queue and state are not checked."""
        worker = found.worker or (found.ending.worker if found.ending else "")
        return (
            (not self.name or found.name == self.name)
            and (not self.worker or worker == self.worker)
            and (not self.tag or self.tag in found.tags)
            and self.since_unix_ms <= found.created_unix_ms
            and (not self.until_unix_ms or found.created_unix_ms <= self.until_unix_ms)
            and (not self.text or _contains(found, self.text.casefold()))
        )


class ActionBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The jobs to change.

    Attributes:
        ids: their ids; or
        match: a search, of which one request changes the next 256 jobs.
        after: where to continue; from the previous response.
        reason: why they are cancelled.
    """

    ids: tuple[str, ...] = ()
    match: Match | None = None
    after: str = ""
    reason: str = ""


async def list_jobs(request: Request) -> dict[str, Any]:
    """Return a page of jobs, and where the next page starts."""
    console = console_of(request)
    limit = int_parameter(request, "limit", PAGE_JOBS, PAGE_JOBS_MAX)
    match, after = _match_of(request), request.query_params.get("after")
    page = await _search(console, match, frozenset(State), limit, after)
    jobs = await _with_causes(console, page)
    return {"jobs": [_row(found) for found in jobs], "after": page.after}


async def count_jobs(request: Request) -> dict[str, Any]:
    """Return how many of the next 2,000 jobs match, and where to continue counting."""
    console, match = console_of(request), _match_of(request)
    if match.state and COUNTED.issuperset(match.state) and match.is_plain:
        names = match.queue or await console.jobs.queues()
        counts = [await console.jobs.counts(name) for name in names]
        return {"count": sum(each[state] for each in counts for state in match.state), "after": ""}
    after = request.query_params.get("after")
    page = await _search(console, match, frozenset(State), COUNT_JOBS, after)
    return {"count": len(page.jobs), "after": page.after}


async def show_job(request: Request) -> dict[str, Any]:
    """Return all details of a job, and what it waits for."""
    console, full = console_of(request), "full" in request.query_params
    job_id = JobId.parse(request.path_params["id"])
    found = await find_surely(console.jobs.site, job_id)
    details = job_json(found)
    is_cut = False
    for part, value in (("job", "args"), ("ending", "args"), ("ending", "result")):
        if details[part] is not None:
            complete = redacted(details[part][value], full=True)
            details[part][value] = complete if full else redacted(details[part][value])
            is_cut |= details[part][value] != complete
    progress = None
    if found.state is State.HELD:
        progress = await AsyncJobHandle[object](console.jobs, job_id).progress()
    waits = await explain_job(console.pipelines, job_id)
    return {
        **details,
        "attempts": as_json(attempts_of(found)),
        "progress": as_json(progress),
        "waits_for": as_json(waits.reasons),
        "journal": await journal_of(console, job_id, full=full),
        "is_cut": is_cut,
        "stage": waits.stage,
        "pipeline": None if waits.pipeline is None else explanation_json(waits.pipeline),
        "can": [action for action, states in APPLIES.items() if found.state in states],
    }


async def follow_output(request: Request) -> Response:
    """Send the log of a running job as it is written, as server-sent events."""
    console = console_of(request)
    job_id = JobId.parse(request.path_params["id"])
    await find_surely(console.jobs.site, job_id)

    async def events() -> AsyncIterator[bytes]:
        why = ""
        try:
            async with aclosing(follow_log(console.jobs, job_id)) as pieces:
                async for piece in pieces:
                    text = piece.data.decode(errors="backslashreplace")
                    log = {"attempt": piece.attempt, "start": piece.start, "text": text}
                    yield server_event("log", log)
        except CoordError as error:  # such as a missing permission to ask the worker for the log
            why = str(error)
        yield server_event("end", {"error": why})

    return event_stream(events())


def _change(action: Action) -> Callable[[Request], Awaitable[dict[str, Any]]]:
    """Return the handler of an action."""

    async def change(request: Request) -> dict[str, Any]:
        """Change the jobs; return how many, the refused ones, and where to continue."""
        console, body = console_of(request), await read_body(request, ActionBody)
        if bool(body.ids) == (body.match is not None) or len(body.ids) > IDS_MAX:
            raise Misuse(
                f"the body needs up to {IDS_MAX} ids, or a match", ErrorCode.INVALID_OPTION
            )
        after = ""
        ids: Sequence[JobId] = [JobId.parse(each) for each in body.ids]
        if body.match is not None:
            page = await _search(console, body.match, APPLIES[action], ACT_JOBS, body.after)
            ids, after = [found.id for found in page.jobs], page.after

        async def change_one(job_id: JobId) -> str:
            try:
                await _change_job(console, action, job_id, body.reason)
            except Refused as error:
                return str(error)
            return ""

        errors = dict(zip(map(str, ids), await with_each(ids, change_one), strict=True))
        refused = [{"id": job_id, "error": why} for job_id, why in errors.items() if why]
        return {"done": len(errors) - len(refused), "refused": refused, "after": after}

    return change


async def _change_job(console: Console, action: Action, job_id: JobId, reason: str) -> None:
    jobs = console.jobs
    if action == "retry":
        await jobs.replay(job_id, by=console.user)
    elif action == "cancel":
        state = await jobs.cancel(job_id, reason or f"by {console.user}", by=console.user)
        if state not in (State.CANCELLED, State.HELD):
            raise Refused(f"the job has already ended: {state.value}")
    else:
        found = await find_surely(jobs.site, job_id)
        if found.state is State.HELD:
            raise Refused("the job is running; cancel it first")
        if not await drop(jobs.site, [found]):
            raise Refused("the job has changed in the meantime; try again")


async def _search(
    console: Console, match: Match, among: frozenset[State], limit: int, after: str | None
) -> Page:
    queues = sorted(match.queue or await console.jobs.queues())
    states = among & set(match.state) if match.state else among
    return await search(console.jobs.site, queues, states, match, limit, after or "")


async def _with_causes(console: Console, page: Page) -> list[Found]:
    """Return the jobs of a page; for dead ones, the cause is read from its own key."""
    dead: dict[str, list[JobId]] = {}
    for found in page.jobs:
        if found.state is State.DEAD:
            dead.setdefault(found.id.queue, []).append(found.id)
    complete: dict[JobId, Found] = {}
    for ids in dead.values():
        for start in range(0, len(ids), CHUNK_JOBS):
            read = await find_all(console.jobs.site, ids[start : start + CHUNK_JOBS])
            complete.update((found.id, found) for found in read if found is not None)
    return [complete.get(found.id, found) for found in page.jobs]


def _row(found: Found) -> dict[str, Any]:
    job, ending = found.job, found.ending
    return {
        "id": str(found.id),
        "queue": found.id.queue,
        "state": found.state.value,
        "name": found.name,
        "attempt": found.attempt,
        "attempts_max": job.attempts_max if job else None,
        "worker": found.worker or (ending.worker if ending else ""),
        "tags": list(found.tags),
        "args": _line(described_args(found.args or {})),
        "created_unix_ms": found.created_unix_ms,
        "due_unix_ms": job.due_unix_ms % UNIX_MS_MAX if job and found.state is State.LATER else 0,
        "ended_unix_ms": ending.ended_unix_ms if ending else 0,
        "why": why_in_short(found),
    }


def _line(args: dict[str, object]) -> str:
    """Return arguments as one line, shortened."""
    parts = (f"{name}={_text(value)}" for name, value in redacted(args).items())
    line = " ".join(parts)
    return line if len(line) <= LINE_CHARS else f"{line[: LINE_CHARS - 1]}…"


def _text(value: object) -> str:
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def _contains(found: Found, text: str) -> bool:
    """Whether a job contains a text, in the parts that are shown."""
    # Most jobs do not, so first search the stored value without decoding it. This is only possible
    # for texts that are stored without escapes.
    is_stored_as_is = text.isprintable() and not {'"', "\\"} & set(text)
    if is_stored_as_is and text not in str(found.id).casefold():
        stored = found.kv.value.decode(errors="ignore").casefold()
        if text not in stored:
            return False
    return text in _searched_text(found)


def _searched_text(found: Found) -> str:
    known = found.job or found.ending
    causes = [attempt.cause for attempt in known.history] if known else []
    args = msgspec.json.encode(as_json(found.args)).decode() if found.args else ""
    ended = found.ending.cause if found.ending else ""
    return "\n".join((str(found.id), found.name, *found.tags, args, *causes, ended)).casefold()


def _match_of(request: Request) -> Match:
    """Return the search in a query string.

    Raises:
        Misuse: a parameter is unknown or has an invalid value.
    """
    query = request.query_params
    fields: dict[str, Any] = {name: query[name] for name in query if name not in ("after", "limit")}
    fields |= {name: query.getlist(name) for name in ("queue", "state") if name in query}
    try:
        return msgspec.convert(fields, Match, strict=False)
    except msgspec.ValidationError as error:
        raise Misuse(str(error), ErrorCode.INVALID_OPTION) from None


ROUTES: list[Route] = [
    get("/api/jobs", list_jobs),
    get("/api/jobs/count", count_jobs),
    post("/api/jobs/retry", _change("retry")),
    post("/api/jobs/cancel", _change("cancel")),
    post("/api/jobs/delete", _change("delete")),
    get("/api/jobs/{id}", show_job),
    get("/api/jobs/{id}/log", follow_output),
]
