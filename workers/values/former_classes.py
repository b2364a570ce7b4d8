"""The present names of coord's own classes that journals store under an earlier name.

A journal names the class of each result and error as MODULE:NAME. If you move or rename a class
that a public call returns or raises, add it here, and to `tests/golden/journal-class-names.txt`.
"""

_RENAMED = {
    "Fire": "Interval",
    "KeyLayout": "Places",
    "NotMendable": "JournalNotEditable",
    "PipelineRuns": "PipelineStillRunning",
    "StillFilling": "BackfillInProgress",
}
_CLASSES_BY_MODULE = {
    "coord.recipes.builds.versions": "Built",
    "coord.workers.errors": "BackfillInProgress PipelineStillRunning",
    "coord.workers.flows.errors": "JournalNotEditable",
    "coord.workers.functions.batch_function": "BadOutcomes",
    "coord.workers.functions.call": "Call Sending",
    "coord.workers.functions.context": "Misfit NoRetry Retry Skip Snooze Suspension",
    "coord.workers.functions.handle": "JobResult",
    "coord.workers.functions.hooks": "EndedJob Loss RunningStep",
    "coord.workers.functions.job_log": "AttemptLog",
    "coord.workers.functions.publications": "StreamItem",
    "coord.workers.gates.explanation": "GateExplanation",
    "coord.workers.job_reasons": "Reason",
    "coord.workers.jobs.calls.new_job": "NewJob Origin WhenTaken",
    "coord.workers.jobs.calls.options": "JobOptions Unique",
    "coord.workers.jobs.calls.order": "Order",
    "coord.workers.jobs.fields.bad_arguments": "BadArguments",
    "coord.workers.jobs.keys": "Places",
    "coord.workers.jobs.lifecycle.durable": "UserAction",
    "coord.workers.jobs.lifecycle.events": "EventType LifecycleEvent",
    "coord.workers.jobs.queries.listing": "Page",
    "coord.workers.jobs.queries.queues": "QueueView",
    "coord.workers.jobs.queries.status": "JobStatus",
    "coord.workers.pipelines.building.pipeline_builder": "Output PipelineBuilder",
    "coord.workers.pipelines.gating.missing_sources": "Names",
    "coord.workers.schedules.bulk_actions.action_plans": "Planned",
    "coord.workers.schedules.bulk_actions.action_records": "ScheduleAction",
    "coord.workers.schedules.bulk_actions.actions": "ActionResult",
    "coord.workers.schedules.bulk_actions.occurrence_actions": "OccurrenceOutcome OccurrenceResult",
    "coord.workers.schedules.edits.history": "Version",
    "coord.workers.schedules.edits.removed": "RemovedPage RemovedSchedule",
    "coord.workers.schedules.queries.day_list": "DayPage DueTime TimeGroup",
    "coord.workers.schedules.scheduler.intervals": "IntervalRecord",
    "coord.workers.schedules.scheduler.runs": "RunRecord",
    "coord.workers.schedules.scheduler.unfinished_runs": "StoppedRuns",
    "coord.workers.schedules.store_methods.edits": "Preview",
    "coord.workers.schedules.store_methods.reads": "Listed SchedulePage Summary",
    "coord.workers.timetable.calendar": "Calendar Gap",
    "coord.workers.timetable.intervals": "Cause Fired Interval",
    "coord.workers.timetable.rules": "Cron Every Once",
}
_MODULES = {name: module for module, names in _CLASSES_BY_MODULE.items() for name in names.split()}


def present_name(stored_name: str) -> str:
    """Return MODULE:NAME for a class that is no longer at `stored_name`; that name if unknown."""
    module, _, name = stored_name.partition(":")
    name = _RENAMED.get(name, name)
    if module.startswith("coord.") and name in _MODULES:
        return f"{_MODULES[name]}:{name}"
    return stored_name
