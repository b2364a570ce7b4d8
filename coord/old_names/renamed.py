"""Keeps the released names of classes, functions and methods that were renamed or moved.

A module with such names ends with `add_old_names(__name__)`. If the module itself has moved,
importing it by its old path makes that call. Type checkers do not see the old names, so new code
cannot use them.
"""

import importlib
import sys

RENAMED: dict[str, str] = {
    "coord.workers.child.attempt": (
        "Attempt=Execution Execution.hear=request_stop Execution.tell_log=request_log"
    ),
    "coord.workers.child.concurrent": "serve_beside_each_other=serve_concurrently",
    "coord.workers.child.process": "mind_signals_in_forks=reset_signals_in_forks",
    "coord.workers.child.sequential": "KeptLoop=ReusedLoop",
    "coord.workers.child_protocol": (
        "Begin=Configure Run=RunJob TellLog=RequestLog Report=ProgressReport PutOff=Snoozed "
        "Said=LogChunk NotOurs=FramingError Listen=LogListener Tail.tell=notify"
    ),
    "coord.workers.gates.conditions": "words=condition_text Given=SignalRecord",
    "coord.workers.gates.gate": "Note=GateEvent",
    "coord.workers.gates.store": "Standing=GateStatus",
    "coord.workers.jobs.cancellation": (
        "CHUNK_JOBS=coord.workers.jobs.purge:CHUNK_JOBS REASON=coord.workers.jobs.purge:REASON "
        "purge=coord.workers.jobs.purge:purge drop=coord.workers.jobs.purge:drop"
    ),
    "coord.workers.jobs.free_slots": "FreeSlots.looks=reads",
    "coord.workers.jobs.job": (
        "headline=coord.workers.jobs.tracebacks:headline "
        "BadArguments=coord.workers.jobs.bad_arguments:BadArguments "
        "not_kept=coord.workers.jobs.bad_arguments:not_kept"
    ),
    "coord.workers.jobs.listing": (
        "LOOKED_AT_MAX=coord.workers.jobs.search:SCANNED_MAX "
        "READ_AT_ONCE=coord.workers.jobs.search:READ_AT_ONCE "
        "search=coord.workers.jobs.search:search"
    ),
    "coord.workers.jobs.lookup": "standing=status_from_key",
    "coord.workers.jobs.site": (
        "KNOWN_MAX=coord.workers.jobs.free_slots:KNOWN_MAX "
        "QUEUES_MAX=coord.workers.jobs.free_slots:QUEUES_MAX "
        "RELEASES_MAX=coord.workers.jobs.free_slots:RELEASES_MAX "
        "FreeSlots=coord.workers.jobs.free_slots:FreeSlots"
    ),
    "coord.workers.jobs.states": "Step=Transition STEPS=TRANSITIONS",
    "coord.workers.jobs.transitions": "tell=announce_left tell_no_more=retract_left",
    "coord.workers.jobs.waits": "LOOK_ENDINGS=READ_ENDINGS LOOK_JOBS=READ_JOBS",
    "coord.workers.limits.chore": "Attention=WorkQueue",
    "coord.workers.limits.store": "Standing=LimitStatus",
    "coord.workers.pipelines.cache": "PipelineCache.look_again=mark_changed",
    "coord.workers.pipelines.plan": "next_look=next_check_unix_ms",
    "coord.workers.pipelines.stepper": (
        "ID_CHARS=coord.workers.pipelines.cache:ID_CHARS "
        "View=coord.workers.pipelines.cache:PipelineCache"
    ),
    "coord.workers.schedules.chore": "cancel_standing=cancel_previous",
    "coord.workers.schedules.edits": "Signed=EditAuthor Desk=EditContext",
    "coord.workers.schedules.firing": "Known=ScheduleSnapshot standing_job=active_job",
    "coord.workers.schedules.schedule": "State=ScheduleState",
    "coord.workers.steward.chore": "SoonerNews=EarliestDueWatch",
    "coord.workers.worker.child_pool": (
        "ChildPool.tell_log=request_log Pace=RunTimes RunTimes.note=record "
        "ChildPool.started=on_started ChildPool.reported=on_progress "
        "ChildPool.asked=on_flow_message ChildPool.said=on_log ChildPool.loaded=on_loaded "
        "ChildPool.answered=on_answered ChildPool.recalled=on_recalled ChildPool.died=on_died "
        "ChildPool.words=last_output"
    ),
    "coord.workers.worker.child_process": "last_words=last_output ChildProcess.words=output",
    "coord.workers.worker.clock_check": (
        "ClockCheck.keep=run AsksStatus=StatusClient AsksAll=ClusterStatusClient"
    ),
    "coord.workers.worker.committer": (
        "SETTLEMENT_BYTES_MAX=coord.workers.worker.settlement:SETTLEMENT_BYTES_MAX "
        "settling=coord.workers.worker.settlement:settlement_txn "
        "size_bytes=coord.workers.worker.settlement:size_bytes "
        "settled=coord.workers.worker.settlement:settlement_result Committer.look=flush_soon "
        "Committer.quiet=wait_idle UNDER_WAY_MAX=IN_FLIGHT_MAX"
    ),
    "coord.workers.worker.fetcher": (
        "OFFERS_MAX=coord.workers.worker.offers:OFFERS_MAX "
        "TAKE_BACK_S=coord.workers.worker.offers:TAKE_BACK_S "
        "Take=coord.workers.worker.offers:Take Offers=coord.workers.worker.offers:Offers "
        "QueueFetcher.let_go=on_claim_ended Fetcher.let_go=on_claim_ended "
        "Fetcher.look_for_left=recheck_left Fetcher.look_for_room=on_capacity "
        "Fetcher.look=update_waits"
    ),
    "coord.workers.worker.held_job": "Retry=RetryLater Snooze=SnoozeUntil bury=dead_letter",
    "coord.workers.worker.job_requests": "Cancels=CancelRequests",
    "coord.workers.worker.offers": "Offers.let_go=on_claim_ended note_of=assignment_key",
    "coord.workers.worker.registration": (
        "Registration.keep=run Registration.say_under=put_ephemeral "
        "Registration.follow_orders=follow_commands"
    ),
    "coord.workers.worker.session": (
        "WorkerSession.started=on_started WorkerSession.reported=on_progress "
        "WorkerSession.asked=on_flow_message WorkerSession.said=on_log "
        "WorkerSession.ended=on_outcome WorkerSession.returned=on_returned "
        "WorkerSession.room=on_capacity WorkerSession.fetched=on_fetched "
        "WorkerSession.freed=release_ops WorkerSession.settled=on_settled "
        "WorkerSession.wanted=plan_claims WorkerSession.tell_stacks=publish_stacks "
        "all_chores=coord.workers.worker.elections:all_chores "
        "LOOK_S=coord.workers.worker.dispatcher:SWEEP_S "
        "KEEP_S=coord.workers.worker.dispatcher:BACKLOG_WAIT_S"
    ),
    "coord.workers.worker.telemetry": "Tally=WorkerCounters",
    "coord.workers.worker.unrunnable_jobs": "LeftJobs.look=update_waits",
    "coord.workers.worker_registry": (
        "Order=WorkerCommand Knowing=WorkerFunctions JOBS_TOLD_MAX=JOBS_LISTED_MAX "
        "give_order=send_command read_order=read_command"
    ),
}
"""For each module: `OLD=NEW`, `OLD=module:NEW` or `Class.OLD=NEW`, separated by spaces."""


class _Alias:
    """Forwards to another attribute by name, so that overrides in subclasses apply."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> object:
        return getattr(owner if instance is None else instance, self._name)

    def __set__(self, instance: object, value: object) -> None:
        setattr(instance, self._name, value)


def add_old_names(module_name: str) -> None:
    """Give an imported module, and its classes, the old names that `RENAMED` has for them."""
    namespace = vars(sys.modules[module_name])
    elsewhere: dict[str, str] = {}
    for entry in RENAMED.get(module_name, "").split():
        old, new = entry.split("=")
        owner, _, attribute = old.rpartition(".")
        if owner:
            setattr(namespace[owner], attribute, _Alias(new))
        elif ":" in new:
            elsewhere[old] = new
        else:
            namespace[old] = namespace[new]

    def find(name: str) -> object:
        # Imported on first use, because the other module may import this one.
        if name not in elsewhere:
            raise AttributeError(f"module {module_name!r} has no attribute {name!r}")
        home, new = elsewhere[name].split(":")
        return getattr(importlib.import_module(home), new)

    if elsewhere:
        namespace["__getattr__"] = find
