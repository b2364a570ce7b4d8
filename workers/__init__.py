"""The job framework: everything that applications import.

    from coord.workers import App, Context

    app = App()

    @app.job(queue="mail")
    def send(ctx: Context, to: str) -> int: ...

Names are imported on first use, because many commands need only a few of them.
"""

from coord.lazy_names import lazy_names
from coord.plugins import register as _register

_register("replay", "coord.workers.recovery.retry")

__all__, __getattr__ = lazy_names(
    __name__,
    {
        "coord.workers.app.app": "App",
        "coord.workers.app.builds": "BuildJob",
        "coord.workers.functions.batch_function": "BadOutcomes",
        "coord.workers.functions.pipeline_builder": "Output PipelineBuilder",
        "coord.workers.command_jobs": "command_job",
        "coord.workers.functions.call": "Call Sending",
        "coord.workers.functions.context": (
            "Context NoRetry PreviousItem Retry Skip Snooze Suspension current_job"
        ),
        "coord.workers.functions.function": "JobType",
        "coord.workers.functions.job_progress": "JobProgress",
        "coord.workers.jobs.errors": "NotRelayed",
        "coord.workers.functions.handle": "AsyncJobHandle JobHandle JobResult",
        "coord.workers.functions.hooks": (
            "EndedJob Hooks Loss RunningStep process_index replace_process"
        ),
        "coord.workers.functions.log_fields": "JobLogFields",
        "coord.workers.codecs.codec": "Codec StorageMisconfigured StorageUnavailable Undecodable",
        "coord.workers.codecs.compression": "Compression",
        "coord.workers.codecs.encryption": "Encryption",
        "coord.workers.codecs.large_values": "LargeValues",
        "coord.workers.outbox.outbox": "Outbox Pending",
        "coord.workers.outbox.relay": "Relay",
        "coord.workers.functions.json_form": "as_json",
        "coord.workers.functions.stages": "arrival_of listed template",
        "coord.workers.errors": (
            "BackfillInProgress BadArguments DuplicateJob JobFailed NoBackfill "
            "NotEnded NotKept NotReplayable NothingToRetry NothingToUndo PipelineEnded "
            "PipelineFailed PipelineStillRunning ScheduleChanged SoftLimitExceeded "
            "UnknownFunction UnknownGate UnknownJob UnknownPipeline UnknownSchedule "
            "GateFailed QuotaExceeded WorkerStopping"
        ),
        "coord.workers.flows.async_flow": "AsyncFlow",
        "coord.workers.flows.errors": "Cancelled JournalNotEditable StepFailed",
        "coord.workers.flows.flow": "Flow",
        "coord.workers.flows.history": "HistoryEntry",
        "coord.workers.flows.repeat": "Done",
        "coord.workers.flows.replay.first": "OnSignal Winner",
        "coord.workers.flows.search": "FoundFlow",
        "coord.workers.flows.store": "FlowStore FlowView",
        "coord.workers.gates.conditions": (
            "AllOf AnyOf Arrived Drained Ended JobExists NoneDead PipelineDone QueueSize "
            "Approval RunDone RunTime Signal Size Time Waited all_done"
        ),
        "coord.workers.gates.gate": "Gate GateState",
        "coord.workers.gates.store": "GateStore",
        "coord.workers.jobs.queries.status": "JobStatus",
        "coord.workers.jobs.job": "Backoff Job JobId JobOutcome",
        "coord.workers.jobs.calls.new_job": "WhenTaken",
        "coord.workers.jobs.calls.options": "Unique",
        "coord.workers.jobs.lifecycle.events": "EventType LifecycleEvent",
        "coord.workers.jobs.calls.order": "Order",
        "coord.workers.functions.job_log": "AttemptLog",
        "coord.workers.functions.publications": "StreamItem",
        "coord.workers.jobs.quota": "Quota QuotaView",
        "coord.workers.limits.quotas.store": "QuotaStore",
        "coord.workers.jobs.run_info": "Period RunInfo",
        "coord.workers.jobs.states": "State",
        "coord.workers.jobs.store": "JobStore",
        "coord.workers.limits.rule": "Limit",
        "coord.workers.limits.store": "LimitStore LimitView",
        "coord.workers.doctor.problems": "ProblemStore",
        "coord.doctor.finding": "Finding Severity",
        "coord.workers.pipelines.progress": "GroupProgress PipelineProgress",
        "coord.workers.pipelines.results": "Failure",
        "coord.workers.pipelines.retry_plan": "StageRetry",
        "coord.workers.pipelines.run": "Run RunState StageState",
        "coord.workers.pipelines.spec": "Collect ForEach Pipeline Stage",
        "coord.workers.pipelines.store": "PipelineStore",
        "coord.workers.schedules.queries.day_list": "DayPage DueTime TimeGroup",
        "coord.workers.schedules.bulk_actions.action_plans": "Planned",
        "coord.workers.schedules.bulk_actions.action_records": "ScheduleAction",
        "coord.workers.schedules.bulk_actions.actions": "ActionResult",
        "coord.workers.schedules.scheduler.unfinished_runs": "StoppedRuns",
        "coord.workers.schedules.sheets.ownership": "AbsentRow",
        "coord.workers.schedules.sheets.changes": (
            "BadRow CellChange ChangePlan RowChange RowConflict"
        ),
        "coord.workers.schedules.scheduler.intervals": "IntervalRecord",
        "coord.workers.schedules.scheduler.runs": "RunRecord",
        "coord.workers.jobs.queries.run_progress": "RunProgress",
        "coord.workers.timetable.calendar": "Calendar",
        "coord.workers.schedules.schedule": (
            "CatchUp Cron Every Once Overlap Recurring Schedule ScheduleRule schedule_for"
        ),
        "coord.workers.schedules.store": "ScheduleStore",
        "coord.workers.jobs.keys": "Places",
        "coord.workers.steward.steward": "Steward",
        "coord.workers.steward.chore": "Tenure",
        "coord.workers.testing.kit": "AsyncKit Kit",
        "coord.workers.testing.unit_context": "make_context",
        "coord.workers.testing.kit_failures": "UnnoticedFailure",
        "coord.workers.testing.kit_flows": "NotDeterministic",
        "coord.workers.testing.kit_world": "StillRunning Stuck",
        "coord.workers.testing.running_worker": "working",
        "coord.workers.worker.settings": "PoolSettings WorkerSettings",
        "coord.workers.worker.worker": "Worker",
    },
)

if __name__ == "workers":  # in a checkout, this would load a second copy of each module
    raise ModuleNotFoundError("No module named 'workers'; import coord.workers", name=__name__)
