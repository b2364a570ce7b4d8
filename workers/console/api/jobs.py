"""Search, show, retry, wake, cancel and delete jobs, by id or all that match."""

from collections import Counter
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from typing import Annotated, Any, Literal, NotRequired, cast, get_args

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from coord.errors import CoordError, Misuse, Refused
from coord.recipes.parts.paging import read_keys
from coord.workers.child_protocol import SNOOZE_LOG_CHARS_MAX
from coord.workers.console.api.flows import find_signal_types, read_journal_json
from coord.workers.console.api.job_results import Id, JobState
from coord.workers.console.console import Console, console_of
from coord.workers.console.match import JobFilter, Match
from coord.workers.console.operation import After, Body, JsonObject, Operation, operation
from coord.workers.console.responses import (
    ACCESS_STATUS,
    event_stream,
    server_event,
)
from coord.workers.doctor.failed_pushes import read_push_time
from coord.workers.formatting.job_rows import JobRow, job_row
from coord.workers.formatting.job_text import attempts_of
from coord.workers.formatting.pipeline_text import explanation_json
from coord.workers.formatting.redaction import redacted, redacted_pipeline
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.functions.job_progress import read_shown_progress
from coord.workers.functions.json_form import as_json
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.fields.headers import RUN
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets
from coord.workers.jobs.fields.tracebacks import short_headline
from coord.workers.jobs.job import Attempt, JobId
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.error_kinds import last_failure
from coord.workers.jobs.log_text import CUT
from coord.workers.jobs.logs import follow_log
from coord.workers.jobs.operations.cancellation import WAITING
from coord.workers.jobs.operations.ids import resolved
from coord.workers.jobs.operations.purge import CHUNK_JOBS, end_each, must_end_newest_first
from coord.workers.jobs.queries.listing import Page
from coord.workers.jobs.queries.lookup import find, find_all, find_surely
from coord.workers.jobs.queries.newest import SearchPage, search_newest
from coord.workers.jobs.queries.search import search
from coord.workers.jobs.queries.status import JobDescription, JobStatus, describe_job
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.states import State
from coord.workers.pipelines.job_explanation import explain_job
from coord.workers.recovery.bulk_retry import replay_unseen
from coord.workers.schedules.edits.retries import find_retry_objection
from coord.workers.worker_registry import current_job, read_entry

PAGE_JOBS = 50
PAGE_JOBS_MAX = 100
COUNT_JOBS = 2_000  # searched in one request to count jobs
ACT_JOBS = 256  # matching jobs that one request changes
IDS_MAX = 1_000
ERROR_LINE_CHARS_MAX = 500
Action = Literal["retry", "cancel", "delete", "wake"]
APPLIES: dict[Action, frozenset[State]] = {
    "retry": frozenset({State.DEAD}),
    "cancel": frozenset({State.RUNNING, *WAITING}),
    "delete": frozenset(State) - {State.RUNNING},
    "wake": frozenset({State.LATER}),
}
"""The states of jobs that each action applies to."""
_NOT_FILTERS = ("after", "limit", "order", "by_function")
_REPEATED = ("queue", "state", "argument")
_ACTIONS_THAT_END_JOBS = ("cancel", "delete")
COUNTED = frozenset({State.RUNNING, State.DEAD, *WAITING})
"""States that the store counts. Done, cancelled and expired jobs of a queue are not separated."""


class ListedJob(JobRow):
    """A job in the console's list."""

    is_suspended: NotRequired[bool]


class JobPage(msgspec.Struct):
    """A page of jobs. It may be short; the list ends when `after` is empty.

    With `order`, `searched` is the number of jobs that this request has looked at, and `left` that
    of the older ones.
    """

    jobs: list[ListedJob]
    after: str
    searched: int | msgspec.UnsetType = msgspec.UNSET
    left: int | msgspec.UnsetType = msgspec.UNSET


class JobCount(msgspec.Struct):
    """To change only the counted jobs, pass the first response's `revision` as `until_revision`."""

    count: int
    after: str
    revision: int
    functions: dict[str, int] | msgspec.UnsetType = msgspec.UNSET


class ShownAttempt(msgspec.Struct):
    """A finished attempt. With `may_have_more_log`, `log/full` may return more than `log`."""

    number: int
    cause: str
    worker: str
    started_unix_ms: int
    ended_unix_ms: int
    log: str
    cause_code: str
    may_have_more_log: bool


class JobDetails(JobDescription):
    """A job with its attempts and journal, what it waits for, and the actions that it allows."""

    run: JsonObject | None
    attempts: list[ShownAttempt]
    error: str
    progress: JsonObject | None
    started_unix_ms: int
    progressed_unix_ms: int
    waits_for: list[JsonObject]
    journal: JsonObject | None
    signal_types: dict[str, str]
    is_cut: bool
    stage: str
    pipeline: JsonObject | None
    objection: str
    failed_push_unix_ms: int | None
    can: list[Action]


class RefusedJob(msgspec.Struct):
    """A job that was not changed, and why."""

    id: str
    error: str


class ChangedJobs(msgspec.Struct):
    """How many jobs were changed, the refused ones, and where to continue."""

    done: int
    refused: list[RefusedJob]
    warnings: list[str]
    after: str


class CancelJob(Body, frozen=True):
    """Why a job is cancelled."""

    reason: str = ""


class CancelledJob(msgspec.Struct):
    """The state after the request. A running job was asked to stop; a finished job is unchanged."""

    state: JobState


class LogPiece(msgspec.Struct):
    """A chunk of an attempt's log. `start` is its offset in bytes."""

    attempt: int
    start: int
    text: str


class LogEnd(msgspec.Struct):
    """The end of a log; `error` is empty unless streaming the log failed."""

    error: str


class JobsToChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The jobs to change.

    Attributes:
        ids: their ids; or
        match: a search. Each request changes the next 256 matching jobs.
        after: the `after` value of the previous response, to continue from there.
        reason: why they are cancelled.
        only_dead: refuse to delete a job that is no longer dead.
        force: also retry jobs whose schedule is paused, removed or corrected, and expired ones.
        dry_run: for a retry, change nothing and report the jobs that a schedule or parent blocks.
    """

    ids: tuple[str, ...] = ()
    match: Match | None = None
    after: str = ""
    reason: str = ""
    only_dead: bool = False
    force: bool = False
    dry_run: bool = False


@operation("GET /jobs", query=Match)
async def list_jobs(
    request: Request,
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_JOBS_MAX)] = PAGE_JOBS,
    after: After = "",
    order: Literal["newest"] | None = None,
) -> JobPage:
    """Return a page of the matching jobs, sorted by queue and state, or newest first."""
    console = console_of(request)
    wanted = await make_filter(request, _parse_match(request))
    if order:
        newest_page = await _search_newest_first(console, wanted, limit, after)
        rows = await _build_rows(console, Page(newest_page.jobs, newest_page.after))
        return JobPage(rows, newest_page.after, newest_page.searched, newest_page.left)
    page = await _search(console, wanted, frozenset(State), limit, after)
    return JobPage(await _build_rows(console, page), page.after)


@operation("GET /bulk/jobs/count", query=Match)
async def count_jobs(request: Request, after: After = "", by_function: bool = False) -> JobCount:
    """Return how many of the next 2,000 jobs match, and where to continue counting.

    `by_function` adds the count of each function as `functions`.
    """
    console = console_of(request)
    match = _parse_match(request)
    revision = (await console.jobs.client.txn()).revision
    if match.state and COUNTED.issuperset(match.state) and match.is_plain and not by_function:
        queues = match.queue or await console.jobs.queues()
        counts = [await console.jobs.counts(name) for name in queues]
        count = sum(queue_counts[state] for queue_counts in counts for state in match.state)
        return JobCount(count, "", revision)
    page = await _search(
        console, await make_filter(request, match), frozenset(State), COUNT_JOBS, after
    )
    functions = Counter(status.name for status in page.jobs) if by_function else msgspec.UNSET
    return JobCount(len(page.jobs), page.after, revision, functions)


@operation("GET /jobs/{id}/details")
async def show_job(request: Request, id: Id, full: bool = False) -> JobDetails:
    """Return all details of a job, and what it waits for.

    Secrets are hidden, and long values are shortened unless `full` is true.
    """
    console = console_of(request)
    job_id = JobId.parse(id)
    status = await find_surely(console.jobs.job_space, job_id)
    details = describe_job(status)
    job, ending = details["job"], details["ending"]
    if job is not None:
        job.get("headers", {}).pop(RUN, None)  # it has the parameters as one text
    is_cut = False
    for record, field in ((job, "args"), (ending, "args"), (ending, "result")):
        if record is not None:
            full_value = redacted(record[field], full=True)
            record[field] = full_value if full else redacted(record[field])
            is_cut |= record[field] != full_value
    running_job = None
    if status.state is State.RUNNING:
        running_job = await current_job(
            console.jobs.client, console.jobs.places, status.worker, status.id
        )
    progress = await read_shown_progress(AsyncJobHandle[object](console.jobs, job_id), status)
    waits = await explain_job(console.pipelines, job_id)
    is_dead = status.state is State.DEAD
    return {
        **details,
        "run": redacted(status.job and run_of(status.job)),
        "attempts": show_attempts(status),
        "error": _last_error_line(status),
        "progress": as_json(progress),
        "started_unix_ms": running_job.started_unix_ms if running_job else 0,
        "progressed_unix_ms": running_job.progressed_unix_ms if running_job else 0,
        "waits_for": as_json(waits.reasons),
        "journal": await read_journal_json(console, job_id, full=full),
        "signal_types": find_signal_types(request, status.name),
        "is_cut": is_cut,
        "stage": waits.stage,
        "pipeline": redacted_pipeline(explanation_json(waits.pipeline)) if waits.pipeline else None,
        "objection": (await find_retry_objection(console.jobs.job_space, status))[0]
        if is_dead
        else "",
        "failed_push_unix_ms": await read_push_time(console.jobs.job_space, status)
        if is_dead
        else None,
        "can": [action for action, states in APPLIES.items() if status.state in states],
    }


def show_attempts(status: JobStatus) -> list[ShownAttempt]:
    """Return the finished attempts of a job."""
    return [
        ShownAttempt(**as_json(attempt), may_have_more_log=_may_have_more_log(attempt))
        for attempt in attempts_of(status)
    ]


def _may_have_more_log(attempt: Attempt) -> bool:
    if not attempt.log:  # a lost worker reports nothing, but may have stored a part of the log
        return bool(attempt.cause) and not attempt.started_unix_ms
    return attempt.log.startswith(CUT) or len(attempt.log) == SNOOZE_LOG_CHARS_MAX


def _last_error_line(status: JobStatus) -> str:
    failure = status.ending or (last_failure(status.job) if status.job else None)
    return short_headline(failure.cause, ERROR_LINE_CHARS_MAX) if failure else ""


@operation("GET /jobs/{id}/log", events={"log": LogPiece, "end": LogEnd})
async def follow_output(request: Request, id: Id) -> Response:
    """Send the log of a running job as it is written, as server-sent events."""
    console = console_of(request)
    job_id = JobId.parse(id)
    await find_surely(console.jobs.job_space, job_id)

    async def events() -> AsyncGenerator[bytes, None]:
        error_text = ""
        try:
            async with aclosing(follow_log(console.jobs, job_id)) as pieces:
                async for piece in pieces:
                    text = hide_url_secrets(piece.data.decode(errors="backslashreplace"))
                    yield server_event("log", LogPiece(piece.attempt, piece.start, text))
        except CoordError as error:  # such as a missing permission to ask the worker for the log
            error_text = str(error)
        yield server_event("end", LogEnd(error_text))

    return event_stream(events())


@operation("POST /jobs/{id}/cancel")
async def cancel_job(request: Request, id: Id, body: CancelJob) -> CancelledJob:
    """Cancel a job."""
    console = console_of(request)
    state = await console.jobs.cancel(id, body.reason or f"by {console.user}")
    return CancelledJob(state.label)


def _define_bulk_operation(action: Action) -> Operation:
    """Define the route that applies `action` to a list of jobs, or to all that match."""

    async def change(request: Request, body: JobsToChange) -> ChangedJobs:
        """Change many jobs; return how many, the refused ones, and where to continue."""
        console = console_of(request)
        if bool(body.ids) == (body.match is not None) or len(body.ids) > IDS_MAX:
            raise Misuse(f"the body must have either `ids` (at most {IDS_MAX}) or `match`")
        after = ""
        ids: Sequence[JobId] = [
            await resolved(console.jobs.job_space, raw_id) for raw_id in body.ids
        ]
        if body.match is not None:
            wanted = await make_filter(request, body.match)
            page = await _find_jobs_to_change(console, wanted, action, body.after)
            ids = [status.id for status in page.jobs]
            after = page.after
        changed = await change_jobs(
            console,
            action,
            ids,
            body.reason,
            only_dead=body.only_dead,
            force=body.force,
            dry_run=body.dry_run,
        )
        return msgspec.structs.replace(changed, after=after)

    route = f"POST /bulk/jobs/{action}"
    return operation(route, name=f"{action}_jobs")(change)


retry_jobs, cancel_jobs, delete_jobs, wake_jobs = map(_define_bulk_operation, get_args(Action))


async def _find_jobs_to_change(
    console: Console, wanted: JobFilter, action: Action, after: str
) -> Page:
    """Return the next page of matching jobs to which `action` applies.

    For a cancel or delete, the jobs selected by `must_end_newest_first` come first, newest first.
    """
    if (
        action not in _ACTIONS_THAT_END_JOBS or "/" in after
    ):  # only cursors from `search` contain "/"
        return await _search(console, wanted, APPLIES[action], ACT_JOBS, after)
    match = wanted.match
    leading_page = await search_newest(
        job_space=console.jobs.job_space,
        queues=set(match.queue or await console.jobs.queues()),
        states={State.LATER, State.PARKED} & set(match.state or State),
        wanted=lambda status: must_end_newest_first(status) and wanted(status),
        may_match=wanted.may_match,
        limit=ACT_JOBS - 1,  # leave room for at least one of the other jobs
        after=after,
    )
    if leading_page.after:
        return Page(leading_page.jobs, leading_page.after)
    remaining_page = await _search(
        console, wanted, APPLIES[action], ACT_JOBS - len(leading_page.jobs), ""
    )
    return Page(
        tuple(
            {status.id: status for status in (*leading_page.jobs, *remaining_page.jobs)}.values()
        ),
        remaining_page.after,
    )


async def change_jobs(
    console: Console,
    action: Action,
    ids: Sequence[JobId],
    reason: str = "",
    *,
    only_dead: bool = False,
    force: bool = False,
    dry_run: bool = False,
) -> ChangedJobs:
    """Change jobs; return how many are `done`, the `refused` ones with reasons, and `warnings`.

    Raises:
        Refused: no job was changed, and a login or a permission is missing.
    """
    if dry_run and action != "retry":
        raise Misuse("dry_run is only for a retry")
    warnings: list[str] = []

    async def change_one(job_id: JobId) -> Refused | None:
        try:
            if action == "delete":
                await console.jobs.delete(job_id, only_dead=only_dead, warn=warnings.append)
            elif action == "retry":
                await replay_unseen(
                    console.jobs, job_id, by=console.user, force=force, dry_run=dry_run
                )
            else:
                await _cancel_or_wake(console, action, job_id, reason)
        except Refused as error:
            return error
        return None

    if action in _ACTIONS_THAT_END_JOBS:
        results = await end_each(console.jobs.job_space, ids, change_one)
    else:
        results = await with_each(ids, change_one)
    errors = dict(zip(map(str, ids), results, strict=True))
    refused = [RefusedJob(job_id, str(refusal)) for job_id, refusal in errors.items() if refusal]
    access_errors = [
        refusal for refusal in errors.values() if refusal and refusal.code in ACCESS_STATUS
    ]
    if access_errors and len(refused) == len(errors):
        raise access_errors[0]
    return ChangedJobs(len(errors) - len(refused), refused, sorted(warnings), "")


async def _cancel_or_wake(
    console: Console, action: Literal["cancel", "wake"], job_id: JobId, reason: str
) -> None:
    """Cancel or wake one job. Raises Refused if the job's state does not allow that."""
    jobs = console.jobs
    if action == "wake":
        state = await jobs.wake(job_id, by=console.user)
        if state not in (State.READY, State.RUNNING):
            raise Refused(f"the job is not delayed: it is {state.label}")
    else:
        state = await jobs.cancel(job_id, reason or f"by {console.user}", by=console.user)
        if state not in (State.CANCELLED, State.RUNNING):
            raise Refused(f"the job has already ended: {state.value}")


async def _search_newest_first(
    console: Console, wanted: JobFilter, limit: int, after: str
) -> SearchPage:
    """Search all queues, newest jobs first. A complete job ID is looked up directly."""
    job_space = console.jobs.job_space
    match = wanted.match
    states = set(match.state or State)
    text = match.search or match.text
    if match in (Match(text=text), Match(search=text)) and not after:
        with suppress(UnknownJob):  # the text is not a job ID
            if (status := await find(job_space, await resolved(job_space, text))) is not None:
                return SearchPage((status,), "", 0)
    queues = set(match.queue or await console.jobs.queues())
    return await search_newest(
        job_space=job_space,
        queues=queues,
        states=states,
        wanted=wanted,
        limit=limit,
        after=after,
        may_match=wanted.may_match,
    )


async def read_start_time(console: Console, status: JobStatus) -> int:
    """Return a running job's start in Unix ms, or 0 if its worker does not list the job."""
    running_job = await current_job(
        console.jobs.client, console.jobs.places, status.worker, status.id
    )
    return running_job.started_unix_ms if running_job else 0


async def _search(
    console: Console, wanted: JobFilter, allowed_states: frozenset[State], limit: int, after: str
) -> Page:
    """Return a page of the matching jobs in `allowed_states`, sorted by queue and state."""
    match = wanted.match
    queues = sorted(match.queue or await console.jobs.queues())
    states = allowed_states & set(match.state) if match.state else allowed_states
    return await search(
        job_space=console.jobs.job_space,
        queues=queues,
        states=states,
        wanted=wanted,
        may_match=wanted.may_match,
        limit=limit,
        after=after,
    )


async def _build_rows(console: Console, page: Page) -> list[ListedJob]:
    """Convert a page of jobs to list rows, and flag the suspended durable functions."""
    jobs = await _load_failure_causes(console, page)
    places = console.jobs.places
    delayed_ids = [
        status.id
        for status in jobs
        if status.state is State.LATER and status.job and status.job.is_durable
    ]
    marks = await read_keys(
        console.jobs.client, [FlowKeys(places, job_id).suspended for job_id in delayed_ids]
    )
    suspended = {job_id for job_id, mark in zip(delayed_ids, marks, strict=True) if mark}
    running_ms = await _read_running_times(console, jobs)
    rows = []
    for status in jobs:
        row = cast("ListedJob", job_row(status))
        if status.id in suspended:
            row["is_suspended"] = True
        if status.state is State.RUNNING:
            row["duration_ms"] = running_ms.get(status.id)
        rows.append(row)
    return rows


async def _read_running_times(console: Console, jobs: Sequence[JobStatus]) -> dict[str, int]:
    """Return for how many ms each job has been running, as far as its worker lists it."""
    workers = {status.worker for status in jobs if status.state is State.RUNNING}
    keys = [console.jobs.places.workers + worker.encode() for worker in workers]
    now_unix_ms = console.jobs.job_space.timer.now_unix_ms()
    with if_permitted():
        entries = (read_entry(kv.value) for kv in await read_keys(console.jobs.client, keys) if kv)
        return {
            job.id: max(0, now_unix_ms - job.started_unix_ms)
            for entry in filter(None, entries)
            for job in entry.jobs
            if job.started_unix_ms
        }
    return {}


async def _load_failure_causes(console: Console, page: Page) -> list[JobStatus]:
    """Return the jobs of a page; for dead ones, the cause is read from its own key."""
    dead_ids_by_queue: dict[str, list[JobId]] = {}
    for status in page.jobs:
        if status.state is State.DEAD:
            dead_ids_by_queue.setdefault(status.id.queue, []).append(status.id)
    full_statuses: dict[JobId, JobStatus] = {}
    for ids in dead_ids_by_queue.values():
        for start in range(0, len(ids), CHUNK_JOBS):
            statuses = await find_all(console.jobs.job_space, ids[start : start + CHUNK_JOBS])
            full_statuses.update((status.id, status) for status in statuses if status is not None)
    return [full_statuses.get(status.id, status) for status in page.jobs]


async def make_filter(request: Request, match: Match) -> JobFilter:
    """Parse a search. An argument that a job omits has the default of its function's schema."""
    if not match.argument and "=" not in match.search:
        return JobFilter(match)
    catalog = (await console_of(request).registry.read()).catalog(request.app.state.application)

    def find_defaults(function: str) -> JsonObject:
        schemas = (catalog.schema(function) or {}).get("properties", {})
        return {name: schema["default"] for name, schema in schemas.items() if "default" in schema}

    return JobFilter(match, find_defaults)


def _parse_match(request: Request) -> Match:
    """Return the search in a query string.

    Raises:
        Misuse: a parameter is unknown or has an invalid value.
    """
    query = request.query_params
    fields: dict[str, Any] = {name: query[name] for name in query if name not in _NOT_FILTERS}
    known_states = {state.label for state in State} | {State.RUNNING.value}
    unknown = set(query.getlist("state")) - known_states
    if unknown:
        states = ", ".join(state.label for state in State)
        detail = f"no job has the state {min(unknown)!r:.100}; valid states: {states}"
        raise Misuse(f"{detail}. A permanently failed job has the state dead")
    fields |= {name: query.getlist(name) for name in _REPEATED if name in query}
    try:
        return msgspec.convert(fields, Match, strict=False)
    except msgspec.ValidationError as error:
        raise Misuse(str(error)) from None
