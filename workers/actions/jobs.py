"""Applies the actions of people to jobs, and plans them for named jobs and for searches."""

from collections import Counter, defaultdict
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from typing import Literal

import msgspec
from attrs import Factory, define, evolve, frozen

from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.recipes.parts.interfaces import UntilCompacted
from coord.recipes.parts.paging import read_each
from coord.workers.actions.approvals import with_job_approvals
from coord.workers.actions.plan import ROWS_MAX, Change, Plan
from coord.workers.flows.records import Kind
from coord.workers.flows.store import FlowStore, FlowView
from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.families.counts import RunProgress
from coord.workers.jobs.families.index import ResumeKind
from coord.workers.jobs.families.stops import count_resumable
from coord.workers.jobs.fields.encoded import describe_encoded_args
from coord.workers.jobs.fields.secret_patterns import hide_secrets
from coord.workers.jobs.fields.tracebacks import short_headline
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import STARTS_AGAIN
from coord.workers.jobs.lifecycle.error_kinds import is_retrying, kind_of, last_failure
from coord.workers.jobs.lifecycle.unanswered import needs_person
from coord.workers.jobs.operations import last_attempts, stop_reach
from coord.workers.jobs.operations.cancellation import WAITING
from coord.workers.jobs.operations.purge import delete_purged_records, end_each, find_readable
from coord.workers.jobs.operations.rehearsal import rehearse
from coord.workers.jobs.operations.stop_reach import Descendants, Reach
from coord.workers.jobs.operations.tag_cancellation import TagCancellation
from coord.workers.jobs.queries.descendants import (
    count_if_permitted,
    find_branch,
    find_resumable,
    has_work_to_stop,
)
from coord.workers.jobs.queries.error_details import is_waiting_for_retry, message_of
from coord.workers.jobs.queries.error_groups import jobs_of
from coord.workers.jobs.queries.lookup import find_moved
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.queries.undos import find_undone_jobs, skipped_by_removal
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import ENDED, State
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.job_repair import plan_job_retry
from coord.workers.recovery.bulk_retry import replay_unseen
from coord.workers.schedules.edits.retries import find_retry_objection

Action = Literal["retry", "cancel", "delete", "wake", "end-retries"]
APPLIES: dict[Action, frozenset[State]] = {
    "retry": frozenset({State.DEAD}),
    "cancel": frozenset({State.RUNNING, *WAITING}),
    "delete": frozenset(State) - {State.RUNNING},
    "wake": frozenset({State.LATER}),
    "end-retries": frozenset({State.RUNNING, *WAITING}),
}
"""The states in which a search finds the jobs for each action."""
CHECKED_MAX = 1_000  # jobs of a plan that are examined one by one; the others are only counted
COUNTED_MAX = 100_000  # so that the plan of a search arrives within seconds
JOURNALS_MAX = 100  # read for the undo steps of a cancellation
LINES_MAX = 8  # of one kind in a plan
GROUP_PAGE_JOBS = 256
ERROR_CHARS_MAX = 200
_STATE_AFTER = {
    "retry": "ready",
    "wake": "ready",
    "cancel": "cancelled",
    "delete": "deleted",
    "end-retries": "last attempt",
}
_PARTICIPLE = {
    "retry": "retried",
    "wake": "run now",
    "cancel": "cancelled",
    "delete": "deleted",
    "end-retries": "given a last attempt",
}
_QUESTIONS = {
    "retry": "Retry {}?",
    "wake": "Run {} now?",
    "cancel": "Cancel {}?",
    "delete": "Delete {}?",
    "end-retries": "End the retries of {}?",
}
_CONTINUATIONS: dict[ResumeKind, tuple[str, str]] = {
    "stopped": ("Continue", "They run with their original arguments."),
    "failed": ("Retry", "Each job runs again and repeats what it did before it failed."),
    "interrupted": ("Repeat", "They may already have had their effect, which then happens twice."),
}
_ON_RETRIES = ("wake", "end-retries")  # their jobs change with every attempt
_ACCESS_ERRORS = (ErrorCode.PERMISSION_DENIED, ErrorCode.LOG_IN_NEEDED, ErrorCode.LOG_IN_FAILED)


@frozen
class JobAction:
    """An action on jobs, with its options.

    Attributes:
        verb: what is done.
        by: the user to record.
        reason: why the jobs are cancelled.
        force: also retry jobs whose schedule or parent objects.
        only_dead: delete only jobs that are dead.
        skips_undos: cancel durable functions like other jobs.
    """

    verb: Action
    by: str = ""
    reason: str = ""
    force: bool = False
    only_dead: bool = False
    skips_undos: bool = False

    @property
    def cause(self) -> str:
        """The reason to store for a cancellation."""
        return self.reason or f"by {self.by}"

    async def apply(
        self, jobs: JobStore, job_id: JobId, warn: Callable[[str], object] | None = None
    ) -> None:
        """Change one job. Raises Refused if its state does not allow that."""
        match self.verb:
            case "delete":
                await jobs.delete(job_id, only_dead=self.only_dead, warn=warn)
                if not self.only_dead:
                    await delete_purged_records(jobs.job_space, [job_id])
            case "retry":
                await replay_unseen(jobs, job_id, by=self.by, force=self.force)
            case "wake":
                state = await jobs.wake(job_id, by=self.by)
                if state not in (State.READY, State.RUNNING):
                    raise Refused(f"the job is not delayed: it is {state.label}")
            case "end-retries":
                await jobs.end_retries(job_id, by=self.by)
            case "cancel":
                state = await jobs._cancel(job_id, self.cause, now=self.skips_undos, by=self.by)
                if state not in (State.CANCELLED, State.RUNNING):
                    status = await jobs.find(job_id)
                    if status is not None and find_branch(status) is None:
                        raise Refused(f"the job has already ended: {state.value}")

    async def apply_to_all(
        self, jobs: JobStore, ids: Sequence[JobId], warn: Callable[[str], object] | None = None
    ) -> dict[JobId, str]:
        """Change jobs, and return why some of them were refused.

        Raises:
            Refused: no job was changed, and a login or a permission is missing.
        """

        async def try_one(job_id: JobId) -> Refused | None:
            try:
                await self.apply(jobs, job_id, warn)
            except Refused as error:
                return error
            return None

        changed_ids = set[JobId]()
        if self.verb == "cancel":
            results = jobs._cancel_together(ids, self.cause, now=self.skips_undos, by=self.by)
            changed_ids = {job_id async for job_id, _ in results}
        elif self.verb == "delete" and not self.only_dead:
            changed_ids = set(await jobs._delete_together(ids))
        ids = [job_id for job_id in ids if job_id not in changed_ids]
        if self.verb in ("cancel", "delete"):
            errors = await end_each(jobs.job_space, ids, try_one)
        else:
            errors = await with_each(ids, try_one)
        access_errors = [error for error in errors if error and error.code in _ACCESS_ERRORS]
        if access_errors and all(errors) and not changed_ids:
            raise access_errors[0]
        return {job_id: str(error) for job_id, error in zip(ids, errors, strict=True) if error}

    async def keep_counted(
        self, job_space: JobSpace, statuses: Sequence[JobStatus], revision: int
    ) -> list[JobStatus]:
        """Return those of the jobs that are still as a plan has seen them at `revision`.

        Any change excludes a job, except that an action on retries still applies to a job that has
        only failed again with the same kind of error. Without a `revision`, no change excludes one.
        """
        if self.verb == "end-retries":
            statuses = [*filter(last_attempts.is_failing, statuses)]
        unchanged = {job.id for job in statuses if not 0 < revision < job.kv.mod_revision}
        if self.verb in _ON_RETRIES:
            changed = [status for status in statuses if status.id not in unchanged]
            if self.verb == "wake":
                changed = [*filter(is_waiting_for_retry, changed)]
            unchanged |= await _find_repeated_failures(job_space, changed, revision)
        return [status for status in statuses if status.id in unchanged]

    async def find_obstacle(self, job_space: JobSpace, status: JobStatus) -> str:
        """Return why the action would be refused for a job, or have no effect; "" if neither."""
        if self.verb == "cancel":
            is_unfinished = status.state in APPLIES["cancel"] or await has_work_to_stop(
                job_space, status
            )
            return "" if is_unfinished else f"job {status.id} has ended: it is {status.state.label}"
        try:
            if self.verb == "wake":
                return await find_wake_obstacle(job_space, status)
            if self.verb == "end-retries":
                return await last_attempts.find_obstacle(job_space, status)
            await rehearse(job_space, lambda space: self.apply(JobStore(space), status.id))
        except Refused as error:
            if error.code in _ACCESS_ERRORS:
                raise
            return str(error)
        return ""


@frozen
class CheckedJobs:
    """The jobs that an action would change, and the reason for each of the others."""

    ids: Sequence[JobId]
    obstacles: Mapping[JobId, str]


async def _find_repeated_failures(
    job_space: JobSpace, statuses: Sequence[JobStatus], revision: int
) -> set[JobId]:
    """Return the retrying jobs that were retrying with the same kind of error at `revision`."""
    jobs = {
        status.id: status.job for status in statuses if status.job and not needs_person(status.job)
    }
    keys = (job_space.places.queue(job_id.queue).later + job_id.item.encode() for job_id in jobs)
    with UntilCompacted():
        replies = await read_each(
            job_space.client, [ops.get(key, revision=revision) for key in keys]
        )
        return {
            job_id
            for (job_id, job), reply in zip(jobs.items(), replies, strict=True)
            for earlier in (decode_job(kv.value) for kv in reply.kvs)
            if earlier and is_retrying(earlier) and kind_of(earlier) == kind_of(job)
        }
    return set()


async def find_wake_obstacle(job_space: JobSpace, status: JobStatus) -> str:
    """Return why waking a job would have no effect; "" if it would have one."""
    if status.state is not State.LATER or status.job is None:
        return f"job {status.id} is not delayed: it is {status.state.label}"
    if status.job.is_durable:
        view = await FlowStore(job_space).view(status.id)
        kinds = {record.kind for _, record in view.waiting()}
        if kinds and kinds.isdisjoint((Kind.STEP, Kind.UNDO)) and not view.suspension:
            return f"job {status.id} is not waiting for a retry, and a wake ends no other wait"
    return ""


async def plan_for_ids(
    job_space: JobSpace, action: JobAction, ids: Sequence[JobId], revision: int = 0
) -> Plan:
    """Plan an action on named jobs. The plan's `prepared` is a `CheckedJobs`.

    Retrying jobs change all the time. So an action on them is bound to a `revision`, like a search.
    """
    is_wake = action.verb == "wake"
    is_bound = action.verb in _ON_RETRIES
    counted_revision = (revision or (await job_space.client.txn()).revision) if is_bound else 0
    selection = _Selection(job_space, action)
    unknown_ids = set(ids)
    revisions = {}
    async for status in find_readable(job_space, set(ids)):
        unknown_ids.discard(status.id)
        is_moved = status.ending and status.ending.moved_to and action.verb != "delete"
        current = await find_moved(job_space, status.id) if is_moved else status
        if is_wake and not await action.keep_counted(job_space, [current], revision):
            selection.obstacles[current.id] = f"job {current.id} has changed since it was shown"
            continue
        revisions[current.id] = current.kv.mod_revision
        selection.add(current)
    selection.obstacles.update((job_id, str(UnknownJob(job_id))) for job_id in sorted(unknown_ids))
    plan = await selection.plan()
    changed_ids = [job_id for job_id in revisions if job_id not in selection.obstacles]
    if action.verb == "cancel":
        plan = await with_job_approvals(job_space, plan, selection.durable_ids[:JOURNALS_MAX])
    versions = [(str(job_id), revisions[job_id]) for job_id in changed_ids]
    return evolve(
        plan,
        targets=sorted(map(str, ids)) if is_bound else (versions, plan.warnings),
        revision=counted_revision,
        only_stops=action.verb == "cancel",
        prepared=CheckedJobs(changed_ids, selection.obstacles),
    )


async def plan_for_search(
    job_space: JobSpace,
    action: JobAction,
    find_page: Callable[[str, int], Awaitable[tuple[Sequence[JobStatus], str]]],
    filters: object,
    revision: int,
    describe_match: Callable[[JobStatus], str] | None = None,
) -> Plan:
    """Plan an action on all jobs that a search finds. `details` has their number.

    Args:
        job_space: the space.
        action: the action.
        find_page: takes a cursor and a revision. It returns the next matching jobs that have not
            changed since that revision, and the next cursor, which is "" at the end.
        filters: JSON data that identifies the search.
        revision: that of the plan to confirm, or 0 for a preview.
        describe_match: returns the values for which a job matches; the plan lists them.
    """
    targets = (action.verb, action.force, action.only_dead, filters)
    if revision:
        return Plan(revision=revision, targets=targets)
    revision = (await job_space.client.txn()).revision
    selection = _Selection(job_space, action)
    matches = Counter[str]()
    after = ""
    while True:
        statuses, after = await find_page(after, revision)
        for status in statuses:
            selection.add(status)
        matches.update(map(describe_match, statuses) if describe_match else ())
        if not after or selection.count >= COUNTED_MAX:
            break
    plan = await selection.plan(is_cut=bool(after))
    return evolve(
        plan,
        rows=[*_build_match_rows(matches), *plan.rows],
        revision=revision,
        targets=targets,
    )


async def plan_for_tag(
    action: JobAction, cancellation: TagCancellation, filters: object, revision: int
) -> Plan:
    """Plan a cancellation by tag; see `plan_for_search`. Its `prepared` lists durable functions."""
    job_space = cancellation.selection.job_space
    targets = (action.verb, filters)
    if revision:
        return Plan(revision=revision, targets=targets)
    revision = (await job_space.client.txn()).revision
    preview = await cancellation.preview(COUNTED_MAX)
    selection = _Selection(job_space, action, reach=preview.reach)
    for status in preview.jobs:
        selection.add(status)
    plan = await selection.plan(is_cut=preview.is_cut)
    if plan.refusal:
        refusal = f"no unfinished job has the tag {cancellation.selection.tag!r:.200}"
        plan = evolve(plan, refusal="; ".join(filter(None, (refusal, preview.warning))))
    return evolve(
        plan,
        warnings=[*plan.warnings, *filter(None, [preview.warning])],
        revision=revision,
        targets=targets,
        prepared=selection.durable_ids[:JOURNALS_MAX],
    )


def _build_match_rows(matches: Counter[str]) -> list[Change]:
    """Return a row for each of the most frequent values that matched, and one for the others."""
    listed = matches.most_common(ROWS_MAX)
    rows = [Change(f"Found in {count_text(count, 'job')}", None, text) for text, count in listed]
    if other_count := matches.total() - sum(count for _, count in listed):
        others = count_text(len(matches) - len(listed), "other value")
        rows.append(Change(f"Found in {count_text(other_count, 'job')}", None, others))
    return rows


@frozen
class ErrorGroupJobs:
    """The jobs of an error group to which an action applies; with a time, those failed by then.

    With a `message`, only the jobs whose last error has this line; see `message_of`.
    """

    job_space: JobSpace
    action: JobAction
    group_id: str
    until_unix_ms: int = 0
    message: str = ""

    async def find_page(self, after: str, revision: int) -> tuple[Sequence[JobStatus], str]:
        """Return the next jobs and cursor. With a `revision`, only those that it has counted."""
        if self.action.verb == "end-retries":
            statuses, after = await last_attempts.find_failing(
                self.job_space, self.group_id, after, revision
            )
            return [*filter(self._matches, statuses)], after
        if revision and self.action.verb == "wake":
            # Read the group as it was. A job that fails again would otherwise be found twice.
            with UntilCompacted():
                return await self._read_page(after, revision, State.LATER, revision)
        state = State.LATER if self.action.verb == "wake" else State.DEAD
        return await self._read_page(after, revision, state, 0)

    def _matches(self, status: JobStatus) -> bool:
        if status.job is None:
            return not self.message
        # The index has applied the time, except for jobs whose retries are to end.
        is_later = 0 < self.until_unix_ms < last_failure(status.job).ended_unix_ms
        if is_later and self.action.verb == "end-retries":
            return False
        return not self.message or message_of(status.job) == self.message

    async def _read_page(
        self, after: str, revision: int, state: State, index_revision: int
    ) -> tuple[Sequence[JobStatus], str]:
        ids, after = await jobs_of(
            self.job_space,
            self.group_id,
            GROUP_PAGE_JOBS,
            after,
            self.until_unix_ms,
            state=state,
            revision=index_revision,
        )
        statuses = [
            status async for status in find_readable(self.job_space, ids) if self._matches(status)
        ]
        return await self.action.keep_counted(self.job_space, statuses, revision), after

    async def plan(self, revision: int) -> Plan:
        """Plan the action; see `plan_for_search`."""
        filters = (self.group_id, self.until_unix_ms, self.message)
        return await plan_for_search(self.job_space, self.action, self.find_page, filters, revision)


async def plan_continue(job_space: JobSpace, job_id: JobId, kind: ResumeKind) -> Plan:
    """Plan `JobStore.continue_descendants`."""
    status = await find_moved(job_space, job_id)
    _, counts = await find_resumable(job_space, status, kind)
    return evolve(describe_continuation(counts, kind, status.name), targets=str(status.id))


def describe_continuation(counts: RunProgress, kind: ResumeKind, subject: str) -> Plan:
    """Describe how some spawned jobs of a job or run start again."""
    verb, effect = _CONTINUATIONS[kind]
    notes = [f"Now: {counts}."]
    if kind != "interrupted" and counts.interrupted:
        notes.append(
            f"The stop interrupted {count_text(counts.interrupted, 'job')}, which may have had "
            "an effect. This does not repeat them."
        )
    return Plan(
        question=f"{verb} {count_text(count_resumable(counts, kind), f'{kind} job')} of {subject}?",
        rows=[Change(f"The {kind} jobs", kind, "waiting")],
        effects=[effect],
        notes=[f"Already done, and not repeated: {count_text(counts.done, 'job')}.", *notes],
    )


def count_text(count: int, noun: str) -> str:
    """Return "1 job" or "2,000 jobs"."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def describe_arguments(args: Mapping[str, object]) -> list[Change]:
    """Return a row for each argument, without secrets."""
    return [
        Change(label_of(name), None, value_text(value))
        for name, value in redacted(describe_encoded_args(args)).items()
    ]


def label_of(name: str) -> str:
    """Return the name of an argument as forms show it."""
    words = name.replace("_", " ")
    return words[:1].upper() + words[1:]


def value_text(value: object) -> str:
    """Return a JSON value as forms show it."""
    if isinstance(value, str):
        return value or "empty"
    text = msgspec.json.encode(value).decode()
    return {"null": "none", "true": "yes", "false": "no"}.get(text, text)


@define
class _Selection:
    """Counts the jobs of a plan by function, and keeps the first ones to examine them.

    A cancellation by tag passes its `reach`, and adds only jobs that it changes.
    """

    _job_space: JobSpace
    _action: JobAction
    reach: Reach | None = None
    count: int = 0
    obstacles: dict[JobId, str] = Factory(dict)
    _first: list[JobStatus] = Factory(list)
    _ids: set[JobId] = Factory(set)
    _parents: list[JobStatus] = Factory(list)
    _states: defaultdict[str, Counter[State]] = Factory(lambda: defaultdict(Counter))

    def add(self, status: JobStatus) -> None:
        self.count += 1
        self._states[status.name][status.state] += 1
        self._ids.add(status.id)
        if find_branch(status):
            self._parents.append(status)
        if len(self._first) < CHECKED_MAX:
            self._first.append(status)

    @property
    def durable_ids(self) -> list[JobId]:
        """The IDs of the durable functions among the first jobs, sorted."""
        return sorted(status.id for status in _list_durable(self._first))

    async def plan(self, *, is_cut: bool = False) -> Plan:
        """Examine the first jobs, and describe the action on those that it would change."""
        verb = self._action.verb
        jobs = self._first if self.reach else await self._drop_unchangeable()
        reach = self.reach or await self._count_descendants()
        details = {"count": self.count + reach.rows}
        if verb == "cancel":
            details |= {
                "descendants": reach.descendants,
                "spared": reach.spared,
                "dead": reach.dead,
            }
        if not (details["count"] or reach.dead or reach.paged):
            question = _QUESTIONS[verb].format("jobs")
            return Plan(question=question, refusal=self._explain_refusal(), details=details)
        notes = _count_errors(jobs)
        if self.count == len(jobs) == 1 and not (is_cut or reach.rows):
            subject, rows, own_notes = await self._describe_one(jobs[0])
            notes += own_notes
        else:
            subject = self._name_many(reach, is_cut=is_cut)
            rows = self._build_function_rows()
        if self.count > len(jobs):
            notes.append(f"Only the first {CHECKED_MAX:,} jobs were examined.")
        warnings = await self._list_overridden_objections(jobs)
        if reasons := [*self.obstacles.values()]:
            warnings.append(f"{count_text(len(reasons), 'job')} will not be {_PARTICIPLE[verb]}:")
        effects = [effect async for effect in _EFFECTS[verb](self._job_space, self._action, jobs)]
        if verb == "cancel":
            rows += _build_reach_rows(reach)
            effects += _describe_reach(reach, can_continue=all(map(self._is_root, self._parents)))
        elif unfinished_count := reach.descendants + reach.spared:
            # The token covers the effects, so the changing number is a note.
            effects.append("The jobs that they have started still run. Cancel first to stop those.")
            notes.append(f"Unfinished: {_count_reached(reach, unfinished_count, 'descendant')}.")
        return Plan(
            question=_QUESTIONS[verb].format(subject),
            rows=rows,
            effects=effects,
            warnings=[*warnings, *reasons[:3]],
            notes=notes,
            details=details,
        )

    def _explain_refusal(self) -> str:
        verb = self._action.verb
        reasons = [*self.obstacles.values()]
        if reasons[1:]:
            return f"none of these {len(reasons):,} jobs can be {_PARTICIPLE[verb]}: {reasons[0]}"
        if reasons:
            return reasons[0]
        refusal = f"there are no jobs that can be {_PARTICIPLE[verb]}"
        if verb == "retry":
            refusal += ": none is dead. A job that is still retrying can be run now instead"
        return refusal

    async def _describe_one(self, job: JobStatus) -> tuple[str, list[Change], list[str]]:
        """Return the subject of the question, the rows and the notes for a single job."""
        verb = self._action.verb
        subject = f"the job {job.name}".strip()
        rows = [Change(job.name, job.state.label, _STATE_AFTER[verb])]
        notes: list[str] = []
        if job.state in ENDED and verb == "cancel":
            subject = f"the jobs that {job.name} has spawned"
            rows = []
        if verb == "cancel" and (counts := await count_if_permitted(self._job_space, job)):
            notes.append(f"Now: {counts}.")
        if verb == "retry" and (repair := await plan_job_retry(self._job_space, job.id)):
            notes += repair.lines
        return subject, [*rows, *describe_arguments(job.args or {})], notes

    def _name_many(self, reach: Reach, *, is_cut: bool) -> str:
        """Return the subject of the question for several jobs."""
        if not (count := self.count + reach.rows):
            if reach.paged:
                return f"{count_text(reach.paged, 'job')} that a large spawn has not enqueued yet"
            return f"the retries of {count_text(reach.dead, 'dead job')}"
        subject = f"{'more than ' if is_cut else ''}{count_text(count, 'job')}"
        if self._action.verb == "cancel" and reach.descendants:
            subject += f" and {_count_reached(reach, reach.descendants, 'descendant')}"
        return subject

    async def _count_descendants(self) -> Reach:
        if self._action.verb not in ("cancel", "delete"):
            return Reach()
        parents = [status for status in self._parents if status.id not in self.obstacles]
        descendants = Descendants(self._job_space, parents, now=self._action.skips_undos)
        return await descendants.count(
            lambda job: job.id in self._ids, limit=stop_reach.COUNTED_MAX
        )

    def _is_root(self, status: JobStatus) -> bool:
        """Tell whether a job is stored and has begun its family, so that it offers to continue."""
        branch = find_branch(status)
        is_stored = status.kv.key.startswith(self._job_space.places.queues)
        return is_stored and branch is not None and not branch.ancestors

    async def _drop_unchangeable(self) -> list[JobStatus]:
        """Record the obstacles of the first jobs, and return the jobs that have none."""
        obstacles = await with_each(
            self._first, lambda status: self._action.find_obstacle(self._job_space, status)
        )
        for status, obstacle in zip(self._first, obstacles, strict=True):
            if obstacle:
                self.obstacles[status.id] = obstacle
                self._states[status.name][status.state] -= 1
                self.count -= 1
        return [status for status in self._first if status.id not in self.obstacles]

    async def _list_overridden_objections(self, jobs: Sequence[JobStatus]) -> list[str]:
        if self._action.verb != "retry" or not self._action.force:
            return []
        objections = await with_each(jobs, lambda job: find_retry_objection(self._job_space, job))
        texts = sorted({text for text, _ in objections if text})
        return [f"The job will run even though {text}." for text in texts[:LINES_MAX]]

    def _build_function_rows(self) -> list[Change]:
        """Return a row for each of the most frequent functions, and one for all others."""
        groups = sorted(self._states.items(), key=lambda group: (-group[1].total(), group[0]))
        others = sum((states for _, states in groups[LINES_MAX:]), Counter[State]())
        return [
            Change(
                count_text(states.total(), f"{name} job"),
                ", ".join(state.label for state in State if states[state]),
                _STATE_AFTER[self._action.verb],
            )
            for name, states in (*groups[:LINES_MAX], ("other", others))
            if states.total()
        ]


def _count_reached(reach: Reach, count: int, noun: str) -> str:
    return f"{'at least ' if reach.is_partial else ''}{count_text(count, noun)}"


def _build_reach_rows(reach: Reach) -> Iterator[Change]:
    if reach.rows:
        yield Change(count_text(reach.rows, "job"), "in the outbox", "cancelled")
    if reach.descendants:
        yield Change(_count_reached(reach, reach.descendants, "descendant"), "waiting", "stopped")
    if reach.dead:
        yield Change(count_text(reach.dead, "dead job"), "dead", "excluded from retries")
    if reach.spared:
        yield Change(_count_reached(reach, reach.spared, "spared job"), "waiting", "still runs")


def _describe_reach(reach: Reach, *, can_continue: bool) -> Iterator[str]:
    if reach.descendants > reach.paged:
        later = " You can continue those later." if can_continue and not reach.permanent else ""
        yield f"The jobs that they have started are stopped too.{later}"
    if reach.spared:
        yield (
            "A job is spared if others may need it or its parent because of a unique key, or "
            "if a durable function leaves it running. To stop such a job, cancel it by its ID."
        )
    if reach.dead:
        yield "Dead jobs stay dead, and only a forced retry runs them again."


def _count_errors(jobs: Iterable[JobStatus]) -> list[str]:
    """Count the dead and retrying jobs by their error, or by its kind if there are too many."""
    by_kind = defaultdict[str, Counter[str]](Counter)
    failed = (each for each in jobs if each.state is State.DEAD or is_waiting_for_retry(each))
    for job in (status.job for status in failed if status.job):
        if error := hide_secrets(short_headline(last_failure(job).cause, ERROR_CHARS_MAX)):
            by_kind[kind_of(job).text][error] += 1
    groups = [Counter({text: count}) for kind in by_kind.values() for text, count in kind.items()]
    if len(groups) > LINES_MAX:
        groups = [*by_kind.values()]
    groups.sort(key=Counter.total, reverse=True)
    lines = []
    for errors in groups[:LINES_MAX]:
        example, _ = errors.most_common(1)[0]
        cause = f"errors such as {example}" if len(errors) > 1 else example
        lines.append(f"{count_text(errors.total(), 'job')} failed with {cause}")
    if other_count := sum(errors.total() for errors in groups[LINES_MAX:]):
        lines.append(f"{count_text(other_count, 'job')} failed with other errors")
    return lines


def _list_durable(jobs: Iterable[JobStatus]) -> list[JobStatus]:
    return [status for status in jobs if status.job and status.job.is_durable]


async def _describe_retry(
    job_space: JobSpace, action: JobAction, jobs: Sequence[JobStatus]
) -> AsyncIterator[str]:
    yield "Each job runs again and repeats what it did before it failed."
    durable_jobs = _list_durable(jobs)
    undone = None
    with if_permitted():
        undone = await find_undone_jobs(job_space, [status.id for status in durable_jobs])
    if undone is None:
        yield "A durable function repeats its finished steps only if its work was undone."
        return
    if undone_count := len(undone):
        subject = count_text(undone_count, "job")
        yield f"The work of {subject} was undone. Such a job {STARTS_AGAIN}."
    if len(durable_jobs) > undone_count:
        other = "other " if undone_count else ""
        yield f"Finished steps of {other}durable functions are not repeated."


async def _describe_wake(
    job_space: JobSpace, action: JobAction, jobs: Sequence[JobStatus]
) -> AsyncIterator[str]:
    yield "Each job becomes ready now, instead of at its scheduled time or after its retry delay."
    if count := sum(1 for status in jobs if status.job and needs_person(status.job)):
        yield (
            f"For {count_text(count, 'job')}, an earlier request may have taken effect, and its "
            "idempotency key may have expired. Running such a job can repeat that effect."
        )


async def _describe_end_of_retries(
    job_space: JobSpace, action: JobAction, jobs: Sequence[JobStatus]
) -> AsyncIterator[str]:
    yield (
        "Each job makes one last attempt now. If that fails, the job is dead, and the work that "
        "waits for it reacts as it does to any failure."
    )
    if _list_durable(jobs):
        yield (
            "A durable function gets the error of its step, and may run its undo steps. A "
            "suspended one is dead immediately, without another attempt or any undo step."
        )


async def _describe_cancellation(
    job_space: JobSpace, action: JobAction, jobs: Sequence[JobStatus]
) -> AsyncIterator[str]:
    yield (
        "Waiting jobs will not run. Running jobs are asked to stop, but may already have had side "
        "effects."
    )
    if not (durable_jobs := _list_durable(jobs)):
        return
    if action.skips_undos:
        yield "Durable functions do not run their undo steps."
        return
    undos = Counter[str]()
    for status in durable_jobs[:JOURNALS_MAX]:
        try:
            undos.update(_list_undo_functions(await FlowStore(job_space).view(status.id)))
        except UnknownJob:
            continue  # it has ended meanwhile
    if undos:
        names = (f"{name} ({count} times)" if count > 1 else name for name, count in undos.items())
        scope = f" of the first {JOURNALS_MAX} jobs" if durable_jobs[JOURNALS_MAX:] else ""
        yield f"These undo steps{scope} run first: {', '.join(names)}."
    yield "If a durable function registers an undo step before it stops, that step runs too."


def _list_undo_functions(view: FlowView) -> list[str]:
    """Return the functions of the undo steps that have not run, in the order in which they will."""
    return [
        name.rpartition("@undo.")[2].rpartition("#")[0]
        for name, record in reversed(view.records.items())
        if record.is_pending_undo
    ]


async def _describe_deletion(
    job_space: JobSpace, action: JobAction, jobs: Sequence[JobStatus]
) -> AsyncIterator[str]:
    if any(status.state not in WAITING for status in jobs):
        yield "A job that has ended is deleted permanently, with its arguments, result and logs."
    if any(status.state in WAITING for status in jobs):
        yield "A waiting job never runs, and is deleted permanently. To keep its record, cancel it."
    if count := sum(1 for status in jobs if status.job and status.job.is_staged):
        yield (
            f"A pipeline needs {count_text(count, 'job')} of these, and fails without a result. To "
            "let it continue without a failed job, skip that job instead."
        )
    if with_undos := sorted(await skipped_by_removal(job_space, jobs)):
        more = f" and {len(with_undos) - 3} more" if with_undos[3:] else ""
        yield (
            f"This skips the undo steps of {', '.join(with_undos[:3])}{more}. To run them, cancel "
            "a waiting job, or use `coord job retry --undo ID` for a dead one."
        )


_EFFECTS = {
    "retry": _describe_retry,
    "wake": _describe_wake,
    "end-retries": _describe_end_of_retries,
    "cancel": _describe_cancellation,
    "delete": _describe_deletion,
}
