"""The job framework: everything that applications import.

    from coord.workers import App, Context

    app = App()

    @app.job(queue="mail")
    def send(ctx: Context, to: str) -> None: ...

Names are imported on first use, because many commands need only a few of them.
"""

from coord.public_names import public_dir
lazy from coord.doctor.finding import Finding, Severity
lazy from coord.workers.app.app import App
lazy from coord.workers.app.builds import BuildJob
lazy from coord.workers.codecs.codec import (
    Codec,
    StorageMisconfigured,
    StorageUnavailable,
    Undecodable,
)
lazy from coord.workers.codecs.compression import Compression
lazy from coord.workers.codecs.encryption import Encryption
lazy from coord.workers.codecs.large_values import LargeValues
lazy from coord.workers.command_jobs import command_job
lazy from coord.workers.doctor.problems import ProblemStore
lazy from coord.workers.errors import (
    BackfillInProgress,
    BadArguments,
    DuplicateJob,
    GateFailed,
    JobFailed,
    NoBackfill,
    NotEnded,
    NothingToRetry,
    NothingToUndo,
    NotKept,
    NotReplayable,
    PipelineEnded,
    PipelineFailed,
    PipelineStillRunning,
    QuotaExceeded,
    ScheduleChanged,
    SoftLimitExceeded,
    UnknownFunction,
    UnknownGate,
    UnknownJob,
    UnknownPipeline,
    UnknownSchedule,
    WorkerStopping,
)
lazy from coord.workers.flows.async_flow import AsyncFlow
lazy from coord.workers.flows.errors import Cancelled, JournalNotEditable, StepFailed
lazy from coord.workers.flows.flow import Flow
lazy from coord.workers.flows.history import HistoryEntry
lazy from coord.workers.flows.repeat import Done
lazy from coord.workers.flows.replay.first import OnSignal, Winner
lazy from coord.workers.flows.search import FoundFlow
lazy from coord.workers.flows.store import FlowStore, FlowView
lazy from coord.workers.functions.batch_function import BadOutcomes
lazy from coord.workers.functions.call import Call, Sending
lazy from coord.workers.functions.context import (
    Context,
    NoRetry,
    PreviousItem,
    Retry,
    Skip,
    Snooze,
    Suspension,
    current_job,
)
lazy from coord.workers.functions.function import JobType
lazy from coord.workers.functions.handle import AsyncJobHandle, JobHandle, JobResult
lazy from coord.workers.functions.hooks import (
    EndedJob,
    Hooks,
    Loss,
    RunningStep,
    process_index,
    replace_process,
)
lazy from coord.workers.functions.job_log import AttemptLog
lazy from coord.workers.functions.job_progress import JobProgress
lazy from coord.workers.functions.log_fields import JobLogFields
lazy from coord.workers.functions.publications import StreamItem
lazy from coord.workers.gates.conditions import (
    AllOf,
    AnyOf,
    Approval,
    Arrived,
    Drained,
    Ended,
    JobExists,
    NoneDead,
    PipelineDone,
    QueueSize,
    RunDone,
    RunTime,
    Signal,
    Size,
    Time,
    Waited,
    all_done,
)
lazy from coord.workers.gates.gate import Gate, GateState
lazy from coord.workers.gates.store import GateStore
lazy from coord.workers.jobs.calls.new_job import WhenTaken
lazy from coord.workers.jobs.calls.options import Unique
lazy from coord.workers.jobs.calls.order import Order
lazy from coord.workers.jobs.errors import NotRelayed
lazy from coord.workers.jobs.families.counts import RunProgress
lazy from coord.workers.jobs.job import Backoff, Job, JobId, JobOutcome
lazy from coord.workers.jobs.keys import Places
lazy from coord.workers.jobs.lifecycle.events import EventType, LifecycleEvent
lazy from coord.workers.jobs.operations.cancelled_jobs import CancelledJobs
lazy from coord.workers.jobs.queries.status import JobStatus
lazy from coord.workers.jobs.quota import Quota, QuotaView
lazy from coord.workers.jobs.run_info import Period, RunInfo
lazy from coord.workers.jobs.states import State
lazy from coord.workers.jobs.store import JobStore
lazy from coord.workers.json_form import as_json
lazy from coord.workers.limits.quotas.store import QuotaStore
lazy from coord.workers.limits.rule import Limit
lazy from coord.workers.limits.store import LimitStore, LimitView
lazy from coord.workers.outbox.outbox import Outbox, Pending
lazy from coord.workers.outbox.relay import Relay
lazy from coord.workers.pipelines.building.pipeline_builder import Output, PipelineBuilder
lazy from coord.workers.pipelines.building.stages import arrival_of, listed, template
lazy from coord.workers.pipelines.progress import GroupProgress, PipelineProgress
lazy from coord.workers.pipelines.results import Failure
lazy from coord.workers.pipelines.retry_plan import StageRetry
lazy from coord.workers.pipelines.run import Run, RunState, StageState
lazy from coord.workers.pipelines.spec import Collect, ForEach, Pipeline, Stage
lazy from coord.workers.pipelines.store import PipelineStore
lazy from coord.workers.schedules.bulk_actions.action_plans import Planned
lazy from coord.workers.schedules.bulk_actions.action_records import ScheduleAction
lazy from coord.workers.schedules.bulk_actions.actions import ActionResult
lazy from coord.workers.schedules.queries.day_list import DayPage, DueTime, TimeGroup
lazy from coord.workers.schedules.schedule import (
    CatchUp,
    Cron,
    Every,
    Once,
    Overlap,
    Recurring,
    Schedule,
    ScheduleRule,
    schedule_for,
)
lazy from coord.workers.schedules.scheduler.intervals import IntervalRecord
lazy from coord.workers.schedules.scheduler.runs import RunRecord
lazy from coord.workers.schedules.scheduler.unfinished_runs import StoppedRuns
lazy from coord.workers.schedules.sheets.changes import (
    BadRow,
    CellChange,
    ChangePlan,
    RowChange,
    RowConflict,
)
lazy from coord.workers.schedules.sheets.ownership import AbsentRow
lazy from coord.workers.schedules.store import ScheduleStore
lazy from coord.workers.steward.chore import Tenure
lazy from coord.workers.steward.steward import Steward
lazy from coord.workers.testing.kit import AsyncKit, Kit
lazy from coord.workers.testing.kit_failures import UnnoticedFailure
lazy from coord.workers.testing.kit_flows import NotDeterministic
lazy from coord.workers.testing.kit_world import StillRunning, Stuck
lazy from coord.workers.testing.running_worker import working
lazy from coord.workers.testing.unit_context import make_context
lazy from coord.workers.timetable.calendar import Calendar
lazy from coord.workers.worker.settings import PoolSettings, WorkerSettings
lazy from coord.workers.worker.worker import Worker

__all__ = [
    "AbsentRow",
    "ActionResult",
    "AllOf",
    "AnyOf",
    "App",
    "Approval",
    "Arrived",
    "AsyncFlow",
    "AsyncJobHandle",
    "AsyncKit",
    "AttemptLog",
    "BackfillInProgress",
    "Backoff",
    "BadArguments",
    "BadOutcomes",
    "BadRow",
    "BuildJob",
    "Calendar",
    "Call",
    "Cancelled",
    "CancelledJobs",
    "CatchUp",
    "CellChange",
    "ChangePlan",
    "Codec",
    "Collect",
    "Compression",
    "Context",
    "Cron",
    "DayPage",
    "Done",
    "Drained",
    "DueTime",
    "DuplicateJob",
    "Encryption",
    "Ended",
    "EndedJob",
    "EventType",
    "Every",
    "Failure",
    "Finding",
    "Flow",
    "FlowStore",
    "FlowView",
    "ForEach",
    "FoundFlow",
    "Gate",
    "GateFailed",
    "GateState",
    "GateStore",
    "GroupProgress",
    "HistoryEntry",
    "Hooks",
    "IntervalRecord",
    "Job",
    "JobExists",
    "JobFailed",
    "JobHandle",
    "JobId",
    "JobLogFields",
    "JobOutcome",
    "JobProgress",
    "JobResult",
    "JobStatus",
    "JobStore",
    "JobType",
    "JournalNotEditable",
    "Kit",
    "LargeValues",
    "LifecycleEvent",
    "Limit",
    "LimitStore",
    "LimitView",
    "Loss",
    "NoBackfill",
    "NoRetry",
    "NoneDead",
    "NotDeterministic",
    "NotEnded",
    "NotKept",
    "NotRelayed",
    "NotReplayable",
    "NothingToRetry",
    "NothingToUndo",
    "OnSignal",
    "Once",
    "Order",
    "Outbox",
    "Output",
    "Overlap",
    "Pending",
    "Period",
    "Pipeline",
    "PipelineBuilder",
    "PipelineDone",
    "PipelineEnded",
    "PipelineFailed",
    "PipelineProgress",
    "PipelineStillRunning",
    "PipelineStore",
    "Places",
    "Planned",
    "PoolSettings",
    "PreviousItem",
    "ProblemStore",
    "QueueSize",
    "Quota",
    "QuotaExceeded",
    "QuotaStore",
    "QuotaView",
    "Recurring",
    "Relay",
    "Retry",
    "RowChange",
    "RowConflict",
    "Run",
    "RunDone",
    "RunInfo",
    "RunProgress",
    "RunRecord",
    "RunState",
    "RunTime",
    "RunningStep",
    "Schedule",
    "ScheduleAction",
    "ScheduleChanged",
    "ScheduleRule",
    "ScheduleStore",
    "Sending",
    "Severity",
    "Signal",
    "Size",
    "Skip",
    "Snooze",
    "SoftLimitExceeded",
    "Stage",
    "StageRetry",
    "StageState",
    "State",
    "StepFailed",
    "Steward",
    "StillRunning",
    "StoppedRuns",
    "StorageMisconfigured",
    "StorageUnavailable",
    "StreamItem",
    "Stuck",
    "Suspension",
    "Tenure",
    "Time",
    "TimeGroup",
    "Undecodable",
    "Unique",
    "UnknownFunction",
    "UnknownGate",
    "UnknownJob",
    "UnknownPipeline",
    "UnknownSchedule",
    "UnnoticedFailure",
    "Waited",
    "WhenTaken",
    "Winner",
    "Worker",
    "WorkerSettings",
    "WorkerStopping",
    "all_done",
    "arrival_of",
    "as_json",
    "command_job",
    "current_job",
    "listed",
    "make_context",
    "process_index",
    "replace_process",
    "schedule_for",
    "template",
    "working",
]
__dir__ = public_dir(__name__)

if __name__ == "workers":  # in a checkout, this would load a second copy of each module
    raise ModuleNotFoundError("No module named 'workers'; import coord.workers", name=__name__)
