"""Made by `make api` from the classes behind the faces; not to be edited."""

import builtins
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from datetime import date, datetime
from typing import Any

from coord.aliases import Duration
from coord.client.blocking import Client
from coord.recipes.blocking_proxy import BlockingProxy as BlockingProxy
from coord.recipes.parts.timer import Timer
from coord.workers.codecs.chain import Codecs
from coord.workers.flows.history import HistoryEntry
from coord.workers.flows.search import FoundFlow
from coord.workers.flows.store import Choice, FlowView
from coord.workers.flows.suspensions import SuspendedGroup
from coord.workers.functions.catalog import Application
from coord.workers.gates.explanation import GateExplanation
from coord.workers.gates.gate import Gate, GateEvent, GateState
from coord.workers.jobs.activity import Activity, AffectedRuns, Source
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.job import Job, JobId, JobOutcome
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.operations import signals
from coord.workers.jobs.operations.cancelled_jobs import CancelledJobs
from coord.workers.jobs.queries.listing import Page
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.queries.waits import IndexedOutcome
from coord.workers.jobs.quota import Quota, QuotaView
from coord.workers.jobs.run_info import RunLabel
from coord.workers.jobs.states import State
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStatus, LimitView
from coord.workers.pipelines.explanation import PipelineExplanation
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.results import Failure
from coord.workers.pipelines.retry_plan import StageRetry
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Pipeline
from coord.workers.reconcile.plan import Drift
from coord.workers.schedules.bulk_actions.action_plans import ManyAction, Planned
from coord.workers.schedules.bulk_actions.action_records import ScheduleAction
from coord.workers.schedules.bulk_actions.action_work import Confirmed, Progress
from coord.workers.schedules.bulk_actions.actions import ActionResult
from coord.workers.schedules.bulk_actions.occurrence_actions import (
    OccurrenceAction,
    OccurrenceResult,
)
from coord.workers.schedules.edits.edits import Change
from coord.workers.schedules.edits.history import Version
from coord.workers.schedules.edits.removed import RemovedPage
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.manual_runs.run_arguments import Day
from coord.workers.schedules.queries.day_list import DayPage
from coord.workers.schedules.queries.listing import SortBy
from coord.workers.schedules.schedule import Backfill, Schedule, StartedId
from coord.workers.schedules.scheduler.intervals import IntervalRecord
from coord.workers.schedules.scheduler.runs import RunRecord
from coord.workers.schedules.scheduler.unfinished_runs import StoppedRuns
from coord.workers.schedules.sheets.cells import DateOrder
from coord.workers.schedules.sheets.changes import ChangePlan
from coord.workers.schedules.sheets.csv_file import Separator
from coord.workers.schedules.sheets.imported_rows import Choice as SheetsChoice
from coord.workers.schedules.sheets.overwritten_edits import Importer
from coord.workers.schedules.sheets.workbook import WorkbookReader
from coord.workers.schedules.store_methods.edits import Preview
from coord.workers.schedules.store_methods.reads import Listed, SchedulePage
from coord.workers.timetable.intervals import Fired

class ActivityLog:
    """The log of manual changes in one space."""
    def acting(self, source: Source) -> Iterator[Callable[[], Awaitable[None]]]:
        """Record the changes made in a block when it exits, even if it exits with an error."""
    def record(
        self,
        action: str,
        kind: str,
        name: str,
        detail: str = ...,
        by: str = ...,
        pipeline: RunLabel | None = ...,
    ) -> None:
        """Record a completed change. A failure to record it is logged, not raised."""
    def record_many(
        self,
        action: str,
        kind: str,
        names: Sequence[str],
        detail: str = ...,
        by: str = ...,
        action_id: str = ...,
        runs: AffectedRuns | None = ...,
    ) -> None:
        """Like `record`, for a change that affects several objects."""
    def newest(self) -> Iterator[tuple[str, Activity]]:
        """Yield all records with their ids, newest first."""

class FlowStore:
    """The durable jobs of one space. To signal, wake and cancel them, see JobStore."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        places: Places | None = ...,
        timer: Timer | None = ...,
        codecs: Codecs | None = ...,
    ) -> None: ...
    @property
    def activity(self) -> ActivityLog: ...
    def view(self, job_id: JobId | str) -> FlowView:
        """Return a job's journal, which may be empty. It is kept as long as the job's outcome."""
    def history(self, job_id: JobId | str) -> list[HistoryEntry]:
        """Return a job's calls, ordered by last change. Finished loop rounds are not included."""
    def saved(self, job_id: JobId | str, kind: Any = ...) -> Any:
        """Return the position that a job has last saved; None if it has none, or has ended."""
    def ids(self, limit: int) -> Iterator[JobId]:
        """Iterate over up to `limit` jobs that have a journal, and have not finished."""
    def redo(self, job_id: JobId | str, step: str, *, by: str = ...) -> int:
        """Delete the records from a step onwards, and continue the job at that step."""
    def keep_children(self, job_id: JobId | str, *, by: str = ...) -> list[JobId]:
        """Let a job's unfinished descendants that have unique keys continue if the job runs again."""
    def answer(self, job_id: JobId | str, step: str, value: object, *, by: str = ...) -> str:
        """Set the result of a step or a wait, and let the job continue."""
    def resolve(self, job_id: JobId | str, choice: Choice, *, by: str = ...) -> None:
        """Resolve a job's suspension with a decision, so that the job can continue."""
    def resolve_all(
        self, job_id: JobId | str, choice: Choice, *, by: str = ..., until_revision: int = ...
    ) -> int:
        """Like `resolve`, but for all jobs of the function that have the same suspension cause."""
    def find(
        self,
        name: str = ...,
        *,
        waits_for: str = ...,
        state: Mapping[str, object] | None = ...,
        queue: str = ...,
        limit: int = ...,
    ) -> list[FoundFlow]:
        """Return the functions that have begun and not finished, and meet all given conditions."""
    def suspended(self, queue: str = ...) -> list[SuspendedGroup]:
        """Group the suspended jobs of one queue, or of all queues, by cause; largest first."""

class GateStore:
    """The gates of one space, accessed through one client."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        places: Places | None = ...,
        timer: Timer | None = ...,
    ) -> None: ...
    @property
    def activity(self) -> ActivityLog: ...
    def set(self, gate: Gate, by: str = ..., *, keep: bool | None = ...) -> None:
        """Define or redefine a gate. Programs can call this at every start."""
    def list(self) -> builtins.list[tuple[Gate, GateState]]:
        """Return all gates and their states, by name."""
    def explain(self, name: str) -> GateExplanation:
        """Return the state of a gate and what it waits for, with warnings."""
    def history(self, name: str) -> tuple[GateEvent, ...]:
        """Return the history of a gate, oldest event first."""
    def signal(self, name: str, signal: str, message: str = ..., by: str = ...) -> None:
        """Send a signal to a gate; it remains until the gate has used it or is redefined."""
    def withdraw(self, name: str, signal: str) -> bool:
        """Withdraw a signal; return whether it had been given."""
    def open(
        self, name: str, by: str = ..., *, one_batch: bool = ..., _revision: int = ...
    ) -> None:
        """Open a gate by hand; it then stays open until it is closed by hand or redefined."""
    def shut(self, name: str, by: str = ...) -> None:
        """Close a gate; if its condition holds, it may reopen immediately."""
    def remove(self, name: str) -> None:
        """Delete a gate with its history; it no longer keeps its queue closed."""
    def wait(self, name: str, timeout: Duration | None = ...) -> GateState:
        """Wait until a gate is open, with a watch, and return its state."""

class JobStore:
    """The jobs of one space, accessed through one client."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        places: Places | None = ...,
        timer: Timer | None = ...,
        *,
        seal: signals.Seal | None = ...,
    ) -> None: ...
    @property
    def job_space(self) -> JobSpace: ...
    @property
    def activity(self) -> ActivityLog: ...
    @property
    def client(self) -> BlockingProxy:
        """The client that this store uses."""
    @property
    def places(self) -> Places:
        """The keys of the space."""
    def enqueue(
        self,
        queue: str,
        job: Job,
        priority: int = ...,
        when_taken: WhenTaken = ...,
        *,
        max_wait: Duration | None = ...,
        quota_wait: Duration | None = ...,
    ) -> JobId:
        """Enqueue one job in one transaction."""
    def enqueue_many(self, news: Iterable[NewJob]) -> builtins.list[JobId]:
        """Enqueue jobs in order, about a thousand per transaction."""
    def find(self, job_id: JobId | str) -> JobStatus | None:
        """Return a job's current status; None if it does not exist, or its result has expired."""
    def wait(self, job_id: JobId | str) -> JobOutcome:
        """Wait for a job to end, without polling, and return its outcome."""
    def endings(
        self, job_ids: Iterable[JobId | str], timeout: Duration | None = ...
    ) -> Iterator[builtins.list[IndexedOutcome]]:
        """Wait for many jobs, and yield their outcomes in batches as they become available."""
    def cancel(
        self, job_id: JobId | str, reason: str = ..., *, now: bool = ..., by: str = ...
    ) -> State:
        """Cancel a waiting job immediately, or store a request for a running job to stop."""
    def continue_descendants(
        self, job_id: JobId | str, *, failed: bool = ..., interrupted: bool = ..., by: str = ...
    ) -> None:
        """Start the spawned jobs that a cancellation has stopped, with their original arguments."""
    def cancel_tagged(
        self, tag: str, reason: str = ..., *, now: bool = ..., by: str = ...
    ) -> CancelledJobs:
        """Cancel the jobs that have exactly this tag, in all queues and outboxes, as `cancel` does."""
    def move(
        self,
        job_id: JobId | str,
        *,
        queue: str | None = ...,
        priority: int | None = ...,
        by: str = ...,
    ) -> JobId:
        """Change the queue or priority of a waiting job, and return its new ID."""
    def wake(self, job_id: JobId | str, *, by: str = ...) -> State:
        """Make a delayed job ready now. If it is running, its next snooze ends immediately."""
    def end_retries(self, job_id: JobId | str, *, same_error: bool = ..., by: str = ...) -> int:
        """Give up on a failing job: it makes one last attempt, without waiting for its backoff."""
    def signal(
        self,
        job_id: JobId | str,
        name: str,
        value: object = ...,
        *,
        by: str = ...,
        idempotency_key: str | None = ...,
    ) -> None:
        """Send a signal to a durable function, for its next `wait` of this name."""
    def signal_or_start(
        self,
        new: NewJob,
        name: str,
        value: object = ...,
        *,
        by: str = ...,
        idempotency_key: str | None = ...,
    ) -> JobId:
        """Signal the durable job that holds the unique key of `new`, or start it if none does."""
    def replay(
        self, job_id: JobId | str, *, by: str = ..., undo: bool = ..., force: bool = ...
    ) -> None:
        """Retry a dead job, at its original position in the queue and with its attempts reset."""
    def list(self, queue: str, state: State | str, limit: int = ..., after: str = ...) -> Page:
        """Return a page of a queue's jobs of one state, by priority and time of arrival."""
    def every(
        self, queue: str | None = ..., state: State | str | None = ..., *, tag: str | None = ...
    ) -> Iterator[JobStatus]:
        """Iterate over a queue's jobs in one state. Pages are read at different times."""
    def counts(self, queue: str) -> dict[State, int]:
        """Return the number of jobs of a queue in each state, all at one revision."""
    def view(self, queue: str) -> QueueView:
        """Return a queue's current job counts, its limit, and any reasons why it is closed."""
    def queues(self) -> Sequence[str]:
        """Return the names of all queues that have any data, or that a live worker serves."""
    def pause(self, queue: str, reason: str = ...) -> None:
        """Stop workers from claiming jobs of a queue until it is resumed; running jobs continue."""
    def resume(self, queue: str) -> bool:
        """Resume a paused queue. It stays closed if something else, such as a gate, closes it."""
    def purge(
        self,
        queue: str,
        state: State,
        *,
        until_revision: int = ...,
        warn: Callable[[str], object] | None = ...,
    ) -> int:
        """Remove all jobs of one state from a queue."""
    def purge_waiting(
        self, queue: str, *, until_revision: int = ..., warn: Callable[[str], object] | None = ...
    ) -> int:
        """Cancel the ready, later and parked jobs of a queue as `purge` does."""
    def delete(
        self,
        job_id: JobId | str,
        *,
        only_dead: bool = ...,
        warn: Callable[[str], object] | None = ...,
    ) -> None:
        """Remove one job as `purge` does."""

class LimitStore:
    """The limits of one space, accessed through one client."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        places: Places | None = ...,
        timer: Timer | None = ...,
    ) -> None: ...
    @property
    def activity(self) -> ActivityLog: ...
    def set(self, name: str, rule: Limit) -> None:
        """Set the rule of a limit. It takes effect immediately."""
    def remove(self, name: str) -> bool:
        """Remove the rule of a limit; its waiting jobs are admitted if their other limits allow it."""
    def list(self) -> Sequence[LimitView]:
        """Return all limits that have a rule or jobs, by name."""
    def show(self, name: str) -> LimitView:
        """Return one limit, which may have no rule."""
    def explain(self, job_id: JobId | str) -> Sequence[LimitStatus]:
        """Return each limit that a parked job is under, with the jobs ahead of it."""

class PipelineStore:
    """The pipelines of one space, accessed through one client."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        places: Places | None = ...,
        timer: Timer | None = ...,
        before_start: Callable[[Pipeline], Pipeline] | None = ...,
        codecs: Codecs | None = ...,
    ) -> None: ...
    @property
    def job_space(self) -> JobSpace: ...
    @property
    def places(self) -> PipelinePlaces: ...
    @property
    def activity(self) -> ActivityLog: ...
    def start(
        self,
        pipeline: Pipeline,
        once: str = ...,
        *,
        due: date | None = ...,
        params: Mapping[str, object] | None = ...,
    ) -> str:
        """Start a pipeline."""
    def status(self, pipeline: str) -> Run:
        """Return the progress of a pipeline, or how it ended."""
    def spec(self, pipeline: str) -> Pipeline:
        """Return the definition of a pipeline, without jobs stored in pages."""
    def list(
        self, *, ended: bool = ..., limit: int = ..., after: str = ..., newest_first: bool = ...
    ) -> builtins.list[tuple[str, Run]]:
        """Return the ids and progress of pipelines, oldest first."""
    def wait(self, pipeline: str, timeout: Duration | None = ...) -> Run:
        """Wait until a pipeline has ended, with a watch, and return its final progress."""
    def explain(self, pipeline: str, *, brief: bool = ...) -> PipelineExplanation:
        """Return the progress of each stage, and what it waits for."""
    def cancel(self, pipeline: str, reason: str = ..., *, hard: bool = ...) -> None:
        """Request the cancellation of a pipeline."""
    def signal(
        self,
        pipeline: str,
        name: str,
        message: str = ...,
        by: str = ...,
        *,
        allow_unknown: bool = ...,
        if_retries: int | None = ...,
        allow_outdated: bool = ...,
    ) -> None:
        """Send a signal to the gates of a pipeline; it remains until the pipeline ends."""
    def reject(
        self, pipeline: str, name: str, reason: str, *, by: str = ..., if_retries: int | None = ...
    ) -> None:
        """Reject the results that are waiting for an `Approval`."""
    def plan_retry(
        self,
        pipeline: str,
        stage: str = ...,
        *,
        again: bool = ...,
        overlap: bool = ...,
        removed: Collection[str] | None = ...,
        definition: Pipeline | None = ...,
        allow_outdated: bool = ...,
        keep_replaced: bool = ...,
    ) -> tuple[StageRetry, ...]:
        """Return what `retry` would do with each stage, or refuse as it would; nothing changes."""
    def retry(
        self,
        pipeline: str,
        stage: str = ...,
        *,
        again: bool = ...,
        overlap: bool = ...,
        removed: Collection[str] | None = ...,
        definition: Pipeline | None = ...,
        allow_outdated: bool = ...,
        keep_replaced: bool = ...,
    ) -> None:
        """Retry a pipeline's failed jobs, and rerun the stages that used their data."""
    def mark_done(
        self,
        pipeline: str,
        stage: str,
        reason: str,
        *,
        by: str = ...,
        removed: Collection[str] | None = ...,
    ) -> None:
        """Mark a failed or waiting stage as done, so that later stages can run."""
    def open_gate(
        self,
        pipeline: str,
        stage: str,
        reason: str,
        *,
        by: str = ...,
        removed: Collection[str] | None = ...,
    ) -> None:
        """Run a stage on the input that has arrived, without waiting for the rest of its gate."""
    def give_up(self, job: JobId | str, reason: str, *, by: str = ...) -> None:
        """Delete a failed job, and continue its pipeline without the job's result."""
    def remove(self, pipeline: str) -> None:
        """Delete an ended pipeline now, with all its results."""
    def results(self, pipeline: str, stage: str) -> Iterator[object]:
        """Iterate over the results of a stage's successful jobs, in enqueue order."""
    def failures(self, pipeline: str, stage: str) -> Iterator[Failure]:
        """Iterate over a stage's failed jobs, except those cancelled as the pipeline stopped."""

class QuotaStore:
    """The quotas of one space, accessed through one client."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        places: Places | None = ...,
        timer: Timer | None = ...,
    ) -> None: ...
    @property
    def activity(self) -> ActivityLog: ...
    def set(self, name: str, quota: Quota) -> None:
        """Set or replace a quota. It takes effect within a second, and removes no jobs."""
    def remove(self, name: str) -> bool:
        """Remove a quota, and return whether it existed; raise Misuse for an invalid name."""
    def list(self) -> Sequence[QuotaView]:
        """Return the quotas and their usage by name, except for queues the user cannot read."""

class ScheduleStore:
    """The schedules of one space, accessed through one client."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        places: Places | None = ...,
        timer: Timer | None = ...,
        app: Application | None = ...,
    ) -> None: ...
    @property
    def job_space(self) -> JobSpace: ...
    @property
    def activity(self) -> ActivityLog: ...
    @property
    def client(self) -> BlockingProxy:
        """The client through which the store is accessed."""
    @property
    def places(self) -> SchedulePlaces:
        """The keys of schedules."""
    @property
    def timer(self) -> BlockingProxy:
        """The clock for the times of edits."""
    def find(self, name: str) -> Listed:
        """Return a schedule."""
    def get(self, name: str) -> Listed | None:
        """Return a schedule; None if there is none of this name."""
    def list(self) -> tuple[Listed, ...]:
        """Return all schedules, by name."""
    def search(
        self,
        text: str = ...,
        *,
        paused: bool | None = ...,
        after: str = ...,
        limit: int = ...,
        failed: bool = ...,
        sort: SortBy = ...,
    ) -> SchedulePage:
        """Return a page of schedules, each with its last run."""
    def names(
        self, text: str = ..., *, paused: bool | None = ..., failed: bool = ...
    ) -> tuple[str, ...]:
        """Return the names of all schedules that `search` finds, for a bulk action."""
    def day(
        self,
        day: date | str = ...,
        zone: str = ...,
        *,
        text: str = ...,
        outcomes: Collection[str] = ...,
        name: str = ...,
        after: str = ...,
        limit: int = ...,
        totals: bool = ...,
        last_day: date | str = ...,
        at_unix_ms: int = ...,
        fold: bool = ...,
        pipelines: bool = ...,
    ) -> DayPage:
        """Return a page of a day's scheduled times, with what was or will be sent at each."""
    def removed(self, *, after: int = ..., limit: int = ...) -> RemovedPage:
        """Return a page of removed schedules, newest first; `after` is that of the last page."""
    def drift(self, name: str = ...) -> dict[str, Drift]:
        """Return how each schedule differs from its declaration in code or a file, by name."""
    def history(self, name: str) -> tuple[Version, ...]:
        """Return the edits of a schedule, oldest first, even if it was removed."""
    def next(self, name: str, count: int = ...) -> tuple[int, ...]:
        """Return a schedule's next scheduled times in Unix milliseconds, ignoring `paused`."""
    def changes(self) -> Iterator[tuple[str, Schedule | None]]:
        """Yield all schedules by name, then each edited one; None for a removed schedule."""
    def act_on_occurrences(
        self,
        action: OccurrenceAction,
        occurrences: Iterable[str],
        *,
        to: Day | None = ...,
        zone: str = ...,
        again: bool = ...,
        dry_run: bool = ...,
        by: str = ...,
        why: str = ...,
        shift_from: Day | None = ...,
        until_revision: int | None = ...,
    ) -> OccurrenceResult:
        """Send, skip, move or restore occurrences. One that is rejected does not stop the others."""
    def act_on_many(
        self,
        action: ManyAction,
        names: Iterable[str],
        *,
        until: Day | None = ...,
        stop_runs: bool = ...,
        by: str = ...,
        why: str = ...,
        idempotency_key: str | None = ...,
        _confirmed: Confirmed | None = ...,
    ) -> ActionResult:
        """Pause, resume, skip, remove or run many schedules, as one action with one undo."""
    def plan_action(
        self, action: ManyAction, names: Iterable[str], *, until: Day | None = ...
    ) -> tuple[Planned, ...]:
        """Return what `act_on_many` would do to each schedule; nothing is changed."""
    def update_many(
        self,
        changes: Mapping[str, Change],
        *,
        what: str = ...,
        by: str = ...,
        why: str = ...,
        revisions: Mapping[str, int] | None = ...,
        next_period: bool | None = ...,
        stop_runs: bool = ...,
        progress: Progress | None = ...,
    ) -> ActionResult:
        """Create, change and remove many schedules, all or none, as one action with one undo."""
    def plan_many(
        self, changes: Mapping[str, Change], *, next_period: bool | None = ...
    ) -> tuple[Planned, ...]:
        """Return what `update_many` would do to each schedule, or why it would fail."""
    def actions(self) -> Iterator[ScheduleAction]:
        """Yield the bulk actions of the last 30 days, newest first."""
    def undo_action(
        self,
        action: str,
        *,
        by: str = ...,
        why: str = ...,
        next_period: bool | None = ...,
        stop_runs: bool = ...,
        _confirmed: Confirmed | None = ...,
    ) -> ActionResult:
        """Revert the bulk action with this ID, and keep all changes that were made since."""
    def plan_undo(self, action: str, *, next_period: bool | None = ...) -> tuple[Planned, ...]:
        """Return what `undo_action` would change or leave alone; nothing is changed."""
    def export_csv(
        self,
        text: str = ...,
        *,
        paused: bool | None = ...,
        failed: bool = ...,
        separator: Separator = ...,
    ) -> bytes:
        """Return the schedules that `search` finds as a CSV file, whose import changes nothing."""
    def plan_import(
        self,
        data: bytes,
        *,
        zone: str = ...,
        encoding: str = ...,
        dates: DateOrder = ...,
        sheet: str = ...,
        job: str = ...,
        columns: Mapping[str, str] | None = ...,
        name_from: Iterable[str] | None = ...,
        choices: Mapping[str, SheetsChoice] | None = ...,
        overwrite: bool = ...,
        source: str = ...,
        remove: Iterable[str] = ...,
        moves: bool | None = ...,
        pairs: Mapping[int, str] | None = ...,
        resume: Iterable[str] = ...,
        everybody: Iterable[str] = ...,
        partial: bool = ...,
        by: str = ...,
        next_period: bool | None = ...,
        progress: Progress | None = ...,
        _importer: Importer = ...,
        _read_workbook: WorkbookReader = ...,
    ) -> ChangePlan:
        """Return what a CSV or .xlsx file would create and change; nothing is changed."""
    def plan_edit(
        self,
        names: Collection[str],
        cells: Mapping[str, str] | None = ...,
        *,
        replace: tuple[str, str] | None = ...,
        next_period: bool | None = ...,
        progress: Progress | None = ...,
    ) -> ChangePlan:
        """Return what one edit would change in many schedules; nothing is changed."""
    def apply_plan(
        self,
        plan: ChangePlan,
        *,
        by: str = ...,
        why: str = ...,
        progress: Progress | None = ...,
        stop_runs: bool = ...,
        _stop_paused_runs: bool = ...,
    ) -> ActionResult:
        """Make all changes of a plan or none, as one action with an undo; see `update_many`."""
    def plan_backfill(
        self,
        name: str,
        first: Day,
        last: Day | None = ...,
        *,
        failed: bool = ...,
        missing: bool = ...,
        params: Mapping[str, object] | None = ...,
        again: bool = ...,
        removed: Collection[str] | None = ...,
        stage: str = ...,
        outdated: bool = ...,
        warn: Callable[[str], object] | None = ...,
        skip_replaced: bool = ...,
    ) -> tuple[datetime, ...]:
        """Return the scheduled times that `start_backfill` would run, or refuse as it would."""
    def start_backfill(
        self,
        name: str,
        first: Day,
        last: Day | None = ...,
        *,
        failed: bool = ...,
        missing: bool = ...,
        max_running: int | None = ...,
        params: Mapping[str, object] | None = ...,
        by: str = ...,
        revision: int | None = ...,
        again: bool = ...,
        removed: Collection[str] | None = ...,
        warn: Callable[[str], object] | None = ...,
        stage: str = ...,
        outdated: bool = ...,
        skip_replaced: bool = ...,
        _only: Collection[datetime] | None = ...,
    ) -> tuple[datetime, ...]:
        """Run the scheduled times of a past period, oldest first, even if the schedule is paused."""
    def backfill_outdated(
        self,
        name: str,
        first: Day,
        *,
        again: bool = ...,
        dry_run: bool = ...,
        by: str = ...,
        warn: Callable[[str], object] | None = ...,
        _only: Mapping[str, Collection[datetime]] | None = ...,
    ) -> dict[str, tuple[datetime, ...]]:
        """Rerun the outdated runs of a schedule and of all schedules that depend on it."""
    def backfill(
        self,
        name: str,
        after_unix_ms: int,
        until_unix_ms: int,
        *,
        by: str = ...,
        max_running: int | None = ...,
        again: bool = ...,
    ) -> int:
        """Like `start_backfill`, for the period after one Unix time and up to another."""
    def get_backfill(self, name: str) -> Backfill | None:
        """Return the backfill of a schedule with its progress; None if none is in progress."""
    def pause_backfill(self, name: str) -> None:
        """Pause the backfill of a schedule. Runs that have started continue."""
    def resume_backfill(self, name: str) -> None:
        """Continue the backfill of a schedule where it was paused."""
    def cancel_backfill(self, name: str) -> int:
        """Drop the rest of a schedule's backfill, and cancel its unfinished runs."""
    def run(
        self,
        name: str,
        *,
        overlap: bool = ...,
        due: Day | None = ...,
        params: Mapping[str, object] | None = ...,
        revision: int | None = ...,
        again: bool = ...,
        removed: Collection[str] | None = ...,
        idempotency_key: str | None = ...,
        stage: str = ...,
        repair: bool = ...,
        warn: Callable[[str], object] | None = ...,
    ) -> StartedId:
        """Start a run of a schedule now, even if it is paused. Its scheduled times are unchanged."""
    def plan_run(
        self,
        name: str,
        *,
        overlap: bool = ...,
        due: Day | None = ...,
        params: Mapping[str, object] | None = ...,
        revision: int | None = ...,
        again: bool = ...,
        removed: Collection[str] | None = ...,
        stage: str = ...,
        repair: bool = ...,
    ) -> tuple[str, ...]:
        """Return lines that say what `run` would run and repeat, or refuse as it would."""
    def signal(
        self,
        name: str,
        signal: str,
        due: Day,
        message: str = ...,
        by: str = ...,
        *,
        if_retries: int | None = ...,
        allow_outdated: bool = ...,
    ) -> None:
        """Send a signal to the runs of one day, whether they have started or not."""
    def mark_done(
        self,
        name: str,
        first: Day,
        last: Day | None = ...,
        *,
        reason: str,
        by: str = ...,
        _only: Collection[datetime] | None = ...,
    ) -> tuple[datetime, ...]:
        """Mark failed and missing runs as done, so that dependent work can continue."""
    def plan_mark_done(self, name: str, first: Day, last: Day | None = ...) -> tuple[datetime, ...]:
        """Return the scheduled times that `mark_done` would mark; nothing is changed."""
    def plan_signal(self, name: str, signal: str, due: Day) -> str:
        """Refuse as `signal` would; return the pipeline that it would approve, or "" if none."""
    def resend(
        self, name: str, run: str, *, revision: int | None = ..., by: str = ...
    ) -> StartedId | None:
        """Replace a schedule's only unfinished run with one that has the current settings."""
    def stop_runs(self, name: str, *, by: str = ..., _runs: int = ...) -> StoppedRuns:
        """Cancel a schedule's unfinished runs and the jobs that they spawned; pause its backfill."""
    def continue_run(
        self,
        name: str,
        run: str = ...,
        *,
        failed: bool = ...,
        interrupted: bool = ...,
        force: bool = ...,
        by: str = ...,
    ) -> StartedId:
        """Start the spawned jobs that a stop has held back, even if the schedule is paused."""
    def correct_run(self, name: str, run: str = ..., *, by: str = ...) -> StartedId:
        """Repeat a stopped or partly failed run with the current settings, only for the rest."""
    def runs(self, name: str, limit: int = ...) -> tuple[RunRecord, ...]:
        """Return the last `limit` runs of a schedule with their states, in the order of starting."""
    def intervals(
        self,
        name: str,
        first: Day | None = ...,
        last: Day | None = ...,
        *,
        holes: bool = ...,
        outdated: bool = ...,
    ) -> tuple[IntervalRecord, ...]:
        """Return a record for each interval of a schedule, whether it has had a run or not."""
    def unended(self, name: str) -> tuple[RunRecord, ...]:
        """Return the waiting and running runs in a schedule's history, even if it was removed."""
    def standing(self, name: str) -> StartedId | None:
        """Return the ID of a schedule's unfinished run; None if it has none or allows overlap."""
    def firings(self, name: str) -> tuple[Fired, ...]:
        """Return the last ten jobs a schedule enqueued, oldest first; see also `runs`."""
    def new_firings(self, name: str) -> Iterator[Fired]:
        """Yield each job that a schedule enqueues from now on."""
    def set(
        self, schedule: Schedule, *, by: str = ..., why: str = ..., revision: int | None = ...
    ) -> int:
        """Create a schedule, or replace the one with the same name."""
    def edit(
        self,
        name: str,
        *,
        unset: Collection[str] = ...,
        by: str = ...,
        why: str = ...,
        revision: int | None = ...,
        next_period: bool | None = ...,
        **settings: Any,
    ) -> int:
        """Change some settings of a schedule, and keep all others: `edit("a", cron="0 9 * * *")`."""
    def update(
        self,
        name: str,
        change: Callable[[Schedule | None], Schedule],
        *,
        by: str = ...,
        why: str = ...,
        revision: int | None = ...,
        next_period: bool | None = ...,
        warn: Callable[[str], object] | None = ...,
    ) -> int:
        """Like `edit`, but store the result of `change(current)`; `current` may be None."""
    def plan_update(
        self,
        name: str,
        change: Callable[[Schedule | None], Schedule],
        *,
        next_period: bool | None = ...,
    ) -> Planned:
        """Return what `update` would do; nothing is changed."""
    def plan_stop(self, action: str, name: str, time: Day | None = ...) -> Planned:
        """Return what "pause", "resume", "skip", "unskip" or "remove" would do to one schedule."""
    def duplicate(
        self, name: str, new_name: str, *, by: str = ..., why: str = ..., **settings: Any
    ) -> int:
        """Create a copy of a schedule, without its skips and runs; return its revision."""
    def preview(
        self, old: Schedule | None, new: Schedule, *, next_period: bool | None = ...
    ) -> Preview:
        """Preview an `update` of a valid schedule, without changing anything."""
    def pause(
        self,
        name: str,
        *,
        until: Day | None = ...,
        by: str = ...,
        why: str = ...,
        stop_runs: bool = ...,
        warn: Callable[[str], object] | None = ...,
    ) -> int:
        """Pause a schedule, so that it starts no new runs until it is resumed."""
    def resume(
        self,
        name: str,
        *,
        by: str = ...,
        why: str = ...,
        revision: int | None = ...,
        at: Day | None = ...,
        warn: Callable[[str], object] | None = ...,
    ) -> int:
        """End all pauses of a schedule. The paused runs are skipped, except with queue_all."""
    def skip(self, name: str, *, due: Day | None = ..., by: str = ..., why: str = ...) -> int:
        """Skip the next run, or `due`: a scheduled time, or a day that has exactly one."""
    def unskip(self, name: str, *, by: str = ..., why: str = ...) -> int:
        """Remove all upcoming skips, and return the current revision."""
    def remove(
        self,
        name: str,
        *,
        by: str = ...,
        why: str = ...,
        revision: int | None = ...,
        stop_runs: bool = ...,
        warn: Callable[[str], object] | None = ...,
    ) -> int:
        """Remove a schedule; its history remains, and `undo` restores it."""
    def undo(
        self,
        name: str,
        *,
        to: int | None = ...,
        by: str = ...,
        why: str = ...,
        revision: int | None = ...,
        next_period: bool | None = ...,
        warn: Callable[[str], object] | None = ...,
    ) -> int:
        """Restore the previous settings, or those of version `to`, as a new edit from now on."""
    def plan_restore(
        self, name: str, *, to: int | None = ..., next_period: bool | None = ...
    ) -> Planned:
        """Return what `undo` would do; nothing is changed."""
    def forget(self, name: str) -> int:
        """Remove a schedule with its state and history; only its jobs remain."""
    def expire(self) -> tuple[str, ...]:
        """Delete the schedules whose `forget_after` has passed, and return their names."""

STORES: dict[str, str]
