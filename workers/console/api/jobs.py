"""Search, show, retry, wake, cancel and delete jobs, by id or all that match."""

from collections import Counter
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from functools import partial
from typing import Annotated, Any, Literal, NotRequired, cast, get_args

import msgspec
from attrs import evolve
from starlette.requests import Request
from starlette.responses import Response

from coord.errors import CoordError, Misuse
from coord.recipes.parts.paging import read_keys
from coord.workers.actions.jobs import (
    APPLIES,
    COUNTED_MAX,
    Action,
    JobAction,
    count_text,
    find_wake_obstacle,
    plan_continue,
    plan_for_ids,
    plan_for_search,
    plan_for_tag,
)
from coord.workers.actions.plan import Change, Plan
from coord.workers.child_protocol import SNOOZE_LOG_CHARS_MAX
from coord.workers.console.api.flows import read_journal_json
from coord.workers.console.api.job_parents import ParentJob, read_parent
from coord.workers.console.api.job_results import Id, JobState
from coord.workers.console.api.tag_cancellation import prepare_cancellation, select_by_tag
from coord.workers.console.console import Console, console_of
from coord.workers.console.match import JobFilter, Match
from coord.workers.console.operation import After, Body, Done, JsonObject, Operation, operation
from coord.workers.console.responses import (
    event_stream,
    server_event,
)
from coord.workers.console.schedule_answers import ScheduleOfJob, read_schedule_of_job
from coord.workers.doctor.failed_pushes import read_push_time
from coord.workers.formatting.job_rows import JobRow, job_row
from coord.workers.formatting.job_text import attempts_of, when
from coord.workers.formatting.pipeline_text import explanation_json
from coord.workers.formatting.redaction import redacted, redacted_pipeline
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.functions.job_progress import read_shown_progress
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.families.counts import RunProgress
from coord.workers.jobs.families.stops import select_kind
from coord.workers.jobs.fields.encoded import describe_encoded_values
from coord.workers.jobs.fields.headers import RUN
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets
from coord.workers.jobs.fields.tracebacks import short_headline
from coord.workers.jobs.job import Attempt, JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.error_kinds import last_failure
from coord.workers.jobs.log_text import CUT
from coord.workers.jobs.logs import follow_log
from coord.workers.jobs.operations import last_attempts
from coord.workers.jobs.operations.cancellation import WAITING
from coord.workers.jobs.operations.cancelled_jobs import CancelledJobs
from coord.workers.jobs.operations.counted_cancellation import cancel_and_count, find_to_cancel
from coord.workers.jobs.operations.ids import resolved
from coord.workers.jobs.operations.purge import CHUNK_JOBS, must_end_newest_first
from coord.workers.jobs.operations.tag_cancellation import TagCancellation
from coord.workers.jobs.operations.tag_selection import is_cursor
from coord.workers.jobs.queries.descendants import (
    as_report,
    count_spawned,
    find_branch,
    has_work_to_stop,
)
from coord.workers.jobs.queries.error_details import is_waiting_for_retry, message_of
from coord.workers.jobs.queries.listing import Page
from coord.workers.jobs.queries.lookup import find, find_all, find_surely
from coord.workers.jobs.queries.newest import SearchPage, search_newest
from coord.workers.jobs.queries.search import search
from coord.workers.jobs.queries.status import JobDescription, JobStatus, describe_job
from coord.workers.jobs.queries.tagged import is_in_use
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.json_form import as_json
from coord.workers.overview.blocked_work import BlockedWorkReader
from coord.workers.pipelines.job_explanation import explain_job
from coord.workers.schedules.edits.retries import find_retry_objection
from coord.workers.worker_registry import current_job, read_entry

PAGE_JOBS = 50
PAGE_JOBS_MAX = 100
COUNT_JOBS = 2_000  # searched in one request to count jobs
ACT_JOBS = 256  # matching jobs that one request changes
IDS_MAX = 1_000
ERROR_LINE_CHARS_MAX = 500
MATCH_CHARS_MAX = 200
_NOT_FILTERS = ("after", "limit", "order", "by_function")
_REPEATED = ("queue", "state", "argument")
_ACTIONS_THAT_END_JOBS = ("cancel", "delete")
COUNTED = frozenset({State.RUNNING, State.DEAD, *WAITING})
"""States that the store counts. Done, cancelled and expired jobs of a queue are not separated."""


class ListedJob(JobRow):
    """A job in the console's list."""

    is_suspended: NotRequired[bool]
    is_retrying: NotRequired[bool]
    cancel_reason: NotRequired[str]


class JobPage(msgspec.Struct):
    """A page of jobs. It may be short; the list ends when `after` is empty.

    With `order`, `searched` is the number of jobs that this request has looked at, and `left` that
    of the older ones. `reading` says how `search` was understood.
    """

    jobs: list[ListedJob]
    after: str
    searched: int | msgspec.UnsetType = msgspec.UNSET
    left: int | msgspec.UnsetType = msgspec.UNSET
    reading: str | msgspec.UnsetType = msgspec.UNSET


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
    descendants: RunProgress | None
    spawned: RunProgress | None
    """The same counts without the children of durable functions: those that can be continued."""
    parent: ParentJob | None
    parent_role: Literal["root", "member"] | None
    """Set if it has started jobs. The list of a root has kinds; see `/jobs/{id}/spawned`."""
    last_progress: JsonObject | None
    started_unix_ms: int
    progressed_unix_ms: int
    waits_for: list[JsonObject]
    blocks: list[str]
    """From the fifth failure: the work that waits for the job."""
    declaration: str
    """From the fifth failure: the code that declares its error as a bad input; otherwise empty."""
    journal: JsonObject | None
    is_cut: bool
    stage: str
    pipeline: JsonObject | None
    objection: str
    failed_push_unix_ms: int | None
    schedule: ScheduleOfJob | None
    can: list[Action]


class RefusedJob(msgspec.Struct):
    """A job that was not changed, and why."""

    id: str
    error: str


class ChangedJobs(msgspec.Struct, omit_defaults=True):
    """How many jobs were changed, the refused ones, and where to continue.

    A cancellation also counts the descendants that it has stopped, the jobs that it has spared,
    and the dead jobs that it has excluded from retries. Add these up over all pages.
    """

    done: int
    refused: list[RefusedJob]
    warnings: list[str]
    after: str
    descendants: int = 0
    spared: int = 0
    dead: int = 0


class CancelJob(Body, frozen=True):
    """Why a job is cancelled."""

    reason: str = ""


class CancelledJob(msgspec.Struct, omit_defaults=True):
    """The state after the request. A running job was asked to stop; a finished job is unchanged.

    `descendants` counts its descendants that were stopped, and `spared` those that can still run.
    """

    state: JobState
    descendants: int = 0
    spared: int = 0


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
        dry_run: for a retry, change nothing and return the counts of its plan.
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
    """Return a page of the matching jobs, sorted by queue and state, or newest first.

    A search by `tag` is always newest first.
    """
    console = console_of(request)
    wanted = await make_filter(request, _parse_match(request))
    reading = wanted.reading or msgspec.UNSET
    if order:
        newest_page = await _search_newest_first(console, wanted, limit, after)
        rows = await build_rows(console, Page(newest_page.jobs, newest_page.after))
        return JobPage(rows, newest_page.after, newest_page.searched, newest_page.left, reading)
    page = await _search(console, wanted, frozenset(State), limit, after)
    return JobPage(await build_rows(console, page), page.after, reading=reading)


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
    progress, counts = await read_shown_progress(
        AsyncJobHandle[object](console.jobs, job_id), status
    )
    waits = await explain_job(console.pipelines, job_id)
    blocked = await BlockedWorkReader(console.jobs.job_space).read_one(status)
    is_dead = status.state is State.DEAD
    can = [action for action, states in APPLIES.items() if status.state in states]
    spawned = await count_spawned(console.jobs.job_space, status) if counts else None
    if "cancel" not in can and await has_work_to_stop(console.jobs.job_space, status):
        can.append("cancel")
    if "wake" in can and await find_wake_obstacle(console.jobs.job_space, status):
        can.remove("wake")
    if "end-retries" in can and not await last_attempts.can_end_retries(
        console.jobs.job_space, status
    ):
        can.remove("end-retries")
    return {
        **details,
        "run": redacted(status.job and run_of(status.job)),
        "attempts": show_attempts(status),
        "error": _last_error_line(status),
        "progress": None if progress == as_report(counts) else as_json(progress),
        "descendants": counts,
        "spawned": spawned,
        "parent": await read_parent(console.jobs.job_space, status),
        "parent_role": _find_parent_role(status, counts),
        "last_progress": _describe_last_progress(status),
        "started_unix_ms": running_job.started_unix_ms if running_job else 0,
        "progressed_unix_ms": running_job.progressed_unix_ms if running_job else 0,
        "waits_for": as_json(waits.reasons),
        "blocks": [*blocked.waiting] if blocked else [],
        "declaration": blocked.declaration if blocked else "",
        "journal": await read_journal_json(console, job_id, full=full),
        "is_cut": is_cut,
        "stage": waits.stage,
        "pipeline": redacted_pipeline(explanation_json(waits.pipeline)) if waits.pipeline else None,
        "objection": (await find_retry_objection(console.jobs.job_space, status))[0]
        if is_dead
        else "",
        "failed_push_unix_ms": await read_push_time(console.jobs.job_space, status)
        if is_dead
        else None,
        "schedule": await read_schedule_of_job(console.schedules, status, details["tags"]),
        "can": can,
    }


def _find_parent_role(
    status: JobStatus, counts: RunProgress | None
) -> Literal["root", "member"] | None:
    if (branch := find_branch(status)) is None:
        return None
    if not branch.ancestors:
        return "root" if counts else None
    # A durable function has a branch even if it has started nothing. Its journal has its children.
    has_spawned = status.ending is not None and not status.ending.journal
    return "member" if counts or has_spawned else None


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


def _describe_last_progress(status: JobStatus) -> JsonObject | None:
    """Return what a dead job had reported when it failed."""
    if status.ending is None or status.ending._progress is None:
        return None
    done, total, message = status.ending._progress
    return {"done": done, "total": total, "message": describe_encoded_values(message)}


def _last_error_line(status: JobStatus) -> str:
    failure = status.ending or (last_failure(status.job) if status.job else None)
    return short_headline(failure.cause, ERROR_LINE_CHARS_MAX) if failure else ""


@operation("GET /jobs/{id}/log", events={"log": LogPiece, "end": LogEnd})
async def follow_output(request: Request, id: Id) -> Response:
    """Send the log of a running job as it is written, as server-sent events."""
    console = console_of(request)
    job_id = JobId.parse(id)
    await find_surely(console.jobs.job_space, job_id)

    async def events() -> AsyncGenerator[bytes]:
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


async def _plan_cancel(request: Request, id: Id) -> Plan:
    job_space = console_of(request).jobs.job_space
    return await plan_for_ids(job_space, JobAction("cancel"), [JobId.parse(id)])


@operation("POST /jobs/{id}/cancel", plan=_plan_cancel)
async def cancel_job(request: Request, id: Id, body: CancelJob) -> CancelledJob:
    """Cancel a job, and stop the jobs that it has spawned."""
    console = console_of(request)
    job_space = console.jobs.job_space
    statuses: Sequence[JobStatus] = ()
    with suppress(UnknownJob):  # a row that still waits in its outbox has no descendants
        statuses = await find_to_cancel(job_space, [await resolved(job_space, id)])
    cancel = partial(console.jobs._cancel, id, body.reason or f"by {console.user}")
    state, reach = await cancel_and_count(job_space, statuses, cancel)
    return CancelledJob(state.label, reach.descendants, reach.spared)


class JobContinuation(Body, frozen=True):
    """By default, the stopped jobs start. Set one field to start only those jobs instead."""

    failed: bool = False
    interrupted: bool = False


async def _plan_continue(request: Request, id: Id, body: JobContinuation) -> Plan:
    kind = select_kind(failed=body.failed, interrupted=body.interrupted)
    return await plan_continue(console_of(request).jobs.job_space, JobId.parse(id), kind)


@operation("POST /jobs/{id}/continue", plan=_plan_continue)
async def continue_job(request: Request, id: Id, body: JobContinuation) -> Done:
    """Start the spawned jobs that a cancellation has stopped, or retry the failed ones."""
    console = console_of(request)
    await console.jobs.continue_descendants(
        id, failed=body.failed, interrupted=body.interrupted, by=console.user
    )
    return Done()


def _define_bulk_operation(verb: Action) -> Operation:
    """Define the route that applies an action to a list of jobs, or to all that match."""

    async def parse(request: Request, body: JobsToChange) -> tuple[JobAction, list[JobId]]:
        if bool(body.ids) == (body.match is not None) or len(body.ids) > IDS_MAX:
            raise Misuse(f"the body must have either `ids` (at most {IDS_MAX}) or `match`")
        if body.dry_run and verb != "retry":
            raise Misuse("dry_run is only for a retry; use ?preview=true")
        console = console_of(request)
        ids = [await resolved(console.jobs.job_space, raw_id) for raw_id in body.ids]
        return JobAction(verb, console.user, body.reason, body.force, body.only_dead), ids

    async def make_plan(request: Request, body: JobsToChange, revision: int) -> Plan:
        action, ids = await parse(request, body)
        if body.match is None:
            return await plan_for_ids(console_of(request).jobs.job_space, action, ids, revision)
        return await _plan_for_match(request, action, body.match, revision)

    async def change(request: Request, body: JobsToChange, plan: Plan | None = None) -> ChangedJobs:
        """Change many jobs; return how many, the refused ones, and where to continue."""
        console = console_of(request)
        job_space = console.jobs.job_space
        action, ids = await parse(request, body)
        after = ""
        statuses: Sequence[JobStatus] = ()
        if body.match is not None:
            wanted = await make_filter(request, body.match, body.after)
            revision = plan.revision if plan else 0
            if verb == "cancel" and wanted.match.is_whole_tag:
                return await _cancel_page_of_tag(console.jobs, action, wanted, body.after, revision)
            page = await _find_jobs_to_change(console, wanted, verb, body.after)
            statuses = await action.keep_counted(job_space, page.jobs, revision)
            ids = [status.id for status in statuses]
            after = page.after
        elif plan:
            ids = plan.prepared.ids
        if body.dry_run:
            return await _rehearse_changes(job_space, action, ids, after)
        if verb != "cancel":
            return await change_jobs(console.jobs, action, ids, after)
        statuses = statuses or await find_to_cancel(job_space, set(ids))
        return await _cancel_and_count(console.jobs, action, statuses, ids, after)

    name = f"{verb}_jobs".replace("-", "_")
    return operation(f"POST /bulk/jobs/{verb}", name=name, plan=make_plan, is_paged=True)(change)


retry_jobs, cancel_jobs, delete_jobs, wake_jobs, end_retries_jobs = map(
    _define_bulk_operation, get_args(Action)
)


async def _rehearse_changes(
    job_space: JobSpace, action: JobAction, ids: Sequence[JobId], after: str
) -> ChangedJobs:
    """Return what `change_jobs` would return, according to the plan."""
    plan = await plan_for_ids(job_space, action, ids)
    refused = [RefusedJob(str(job_id), error) for job_id, error in plan.prepared.obstacles.items()]
    return ChangedJobs(len(plan.prepared.ids), refused, [], after)


async def _plan_for_match(request: Request, action: JobAction, match: Match, revision: int) -> Plan:
    """Plan an action on all jobs that match. Its first rows show the filters."""
    console = console_of(request)
    job_space = console.jobs.job_space
    wanted = await make_filter(request, match)
    match = wanted.match

    async def find_page(after: str, until_revision: int) -> tuple[Sequence[JobStatus], str]:
        if action.verb == "cancel" and match.tag:
            page = await select_by_tag(job_space, wanted).find_newest(COUNT_JOBS, after)
        else:
            page = await _search(console, wanted, APPLIES[action.verb], COUNT_JOBS, after)
        return await action.keep_counted(job_space, page.jobs, until_revision), page.after

    def describe_match(status: JobStatus) -> str:
        text = ", ".join(wanted.find_matched_values(status))
        return text if len(text) <= MATCH_CHARS_MAX else f"{text[:MATCH_CHARS_MAX]}…"

    describe = describe_match if wanted.searches_content else None
    if action.verb == "cancel" and match.is_whole_tag:
        cancellation = prepare_cancellation(job_space, wanted)
        plan = await plan_for_tag(action, cancellation, match, revision)
    else:
        plan = await plan_for_search(job_space, action, find_page, match, revision, describe)
    if action.verb == "cancel" and match.tag and match != Match(tag=match.tag) and not revision:
        plan = await _warn_of_other_filters(job_space, plan, match.tag)
    filters = {
        "Search": f"“{match.search or match.text}”" if match.search or match.text else "",
        "Argument": ", ".join(match.argument),
        "Queue": ", ".join(match.queue) or "all queues",
        "Function": match.name,
        "Tag": match.tag,
        "Worker": match.worker,
        "Error": match.message or (match.error and "the selected kind"),
        "State": "retrying" if match.retrying else "",
        "Enqueued since": when(match.since_unix_ms) if match.since_unix_ms else "",
        "Enqueued until": when(match.until_unix_ms) if match.until_unix_ms else "",
    }
    rows = [Change(label, None, text) for label, text in filters.items() if text]
    notes = [wanted.reading, *plan.notes] if wanted.reading else plan.notes
    return evolve(plan, rows=[*rows, *plan.rows], notes=notes)


async def _warn_of_other_filters(job_space: JobSpace, plan: Plan, tag: str) -> Plan:
    """Say how much of a tag's work a filtered cancellation leaves."""
    whole = await TagCancellation.of_tag(job_space, tag).preview(COUNTED_MAX)
    counts = cast("dict[str, int]", plan.details)
    left = len(whole.jobs) + whole.reach.descendants + whole.reach.rows
    left -= counts["count"] + counts["descendants"]
    if left <= 0:
        return plan
    warning = (
        f"the other filters exclude {count_text(left, 'job')} of this tag, including descendants; "
        "remove those filters to cancel everything"
    )
    refusal = plan.refusal and f"{plan.refusal}: {warning}"
    return evolve(plan, warnings=[*plan.warnings, warning], refusal=refusal)


async def _find_jobs_to_change(
    console: Console, wanted: JobFilter, action: Action, after: str
) -> Page:
    """Return the next page of matching jobs to which `action` applies.

    For a cancel or delete, the jobs selected by `must_end_newest_first` come first, newest first.
    """
    if action == "cancel" and wanted.match.tag:
        return await select_by_tag(console.jobs.job_space, wanted).find_page(ACT_JOBS, after)
    # A search by tag is newest first anyway. Only cursors from `search` contain "/".
    if action not in _ACTIONS_THAT_END_JOBS or wanted.match.tag or "/" in after:
        return await _search(console, wanted, APPLIES[action], ACT_JOBS, after)
    match = wanted.match
    leading_page = await search_newest(
        job_space=console.jobs.job_space,
        queues=set(match.queue or await console.jobs.queues()),
        states={State.LATER, State.PARKED} & match.states,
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


async def _cancel_page_of_tag(
    jobs: JobStore, action: JobAction, wanted: JobFilter, after: str, revision: int
) -> ChangedJobs:
    """Do the next page of a cancellation by tag."""
    refused: list[RefusedJob] = []

    async def cancel(ids: Sequence[JobId]) -> dict[JobId, State]:
        refused_now = (await change_jobs(jobs, action, ids)).refused
        refused.extend(refused_now)
        refused_ids = {job.id for job in refused_now}
        return {job_id: State.CANCELLED for job_id in ids if job_id not in refused_ids}

    result = CancelledJobs()
    cancellation = prepare_cancellation(jobs.job_space, wanted, revision)
    after = await cancellation.cancel_page(result, ACT_JOBS, after, action.cause, cancel)
    counts = result.descendants, result.spared, result.dead
    return ChangedJobs(len(result), refused, result.warnings, after, *counts)


async def _cancel_and_count(
    jobs: JobStore,
    action: JobAction,
    statuses: Sequence[JobStatus],
    ids: Sequence[JobId],
    after: str,
) -> ChangedJobs:
    """Do `change_jobs` for a cancellation, and count the descendants of `statuses`."""
    cancel = partial(change_jobs, jobs, action, ids, after)
    changed, reach = await cancel_and_count(jobs.job_space, statuses, cancel)
    return msgspec.structs.replace(changed, descendants=reach.descendants, spared=reach.spared)


async def change_jobs(
    jobs: JobStore, action: JobAction, ids: Sequence[JobId], after: str = ""
) -> ChangedJobs:
    """Change jobs, and describe the outcome; raise like `JobAction.apply_to_all`."""
    warnings: list[str] = []
    unique_ids = list(dict.fromkeys(ids))
    errors = await action.apply_to_all(jobs, unique_ids, warnings.append)
    refused = [RefusedJob(str(job_id), error) for job_id, error in errors.items()]
    return ChangedJobs(len(unique_ids) - len(refused), refused, sorted(warnings), after)


async def _search_newest_first(
    console: Console, wanted: JobFilter, limit: int, after: str
) -> SearchPage:
    """Search all queues, newest jobs first. A complete job ID is looked up directly."""
    job_space = console.jobs.job_space
    match = wanted.match
    states = match.states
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
        tag=match.tag,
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
    """Return a page of the matching jobs in `allowed_states`.

    They are sorted by queue and state, but newest first in a search by tag.
    """
    match = wanted.match
    queues = sorted(match.queue or await console.jobs.queues())
    states = allowed_states & match.states
    if match.tag:
        page = await search_newest(
            console.jobs.job_space,
            queues,
            states,
            wanted,
            limit,
            after,
            wanted.may_match,
            match.tag,
        )
        return Page(page.jobs, page.after)
    return await search(
        job_space=console.jobs.job_space,
        queues=queues,
        states=states,
        wanted=wanted,
        may_match=wanted.may_match,
        limit=limit,
        after=after,
    )


async def build_rows(console: Console, page: Page) -> list[ListedJob]:
    """Convert a page of jobs to list rows, and flag the suspended durable functions."""
    jobs = await _load_full_statuses(console, page)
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
        elif status.job and is_waiting_for_retry(status):
            row["is_retrying"] = True
            row["why"] = message_of(status.job)
        if status.state is State.RUNNING:
            row["duration_ms"] = running_ms.get(status.id)
            if status.cancel_reason is not None:
                row["cancel_reason"] = status.cancel_reason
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


async def _load_full_statuses(console: Console, page: Page) -> list[JobStatus]:
    """Return the jobs of a page, with the causes and cancellations that have their own keys."""
    ids_by_queue: dict[str, list[JobId]] = {}
    for status in page.jobs:
        if status.state in (State.DEAD, State.RUNNING):
            ids_by_queue.setdefault(status.id.queue, []).append(status.id)
    full_statuses: dict[JobId, JobStatus] = {}
    for ids in ids_by_queue.values():
        for start in range(0, len(ids), CHUNK_JOBS):
            statuses = await find_all(console.jobs.job_space, ids[start : start + CHUNK_JOBS])
            full_statuses.update((status.id, status) for status in statuses if status is not None)
    return [full_statuses.get(status.id, status) for status in page.jobs]


async def make_filter(request: Request, match: Match, after: str = "") -> JobFilter:
    """Parse a search. An argument that a job omits has the default of its function's schema.

    A search remains a tag in the later pages of a cancellation, even if no job has it any more.
    """
    jobs = console_of(request).jobs
    is_tag = bool(match.search and not match.tag) and (
        is_cursor(after) or await is_in_use(jobs.job_space, match.search, await jobs.queues())
    )
    if not match.argument and (is_tag or not {"=", ":"} & set(match.search)):
        return JobFilter(match, is_typed_tag=is_tag)
    catalog = (await console_of(request).registry.read()).catalog(request.app.state.application)
    return JobFilter(match, catalog.defaults, is_typed_tag=is_tag)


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
