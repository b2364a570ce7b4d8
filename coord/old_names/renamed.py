"""Keeps the released names of classes, functions and methods that were renamed or moved.

Type checkers do not see the old names, so new code cannot use them.
"""

import functools
import importlib
import sys
from typing import Any

from coord.old_names import adapters

RENAMED: dict[str, str] = {
    "coord.celery.overview": "Where=TaskLocation",
    "coord.cli.embedded_warning": "tell_own_store=warn_own_store",
    "coord.client.concurrency.portal": "Portal.tell=call_soon",
    "coord.client.driver": "Driver.keep=start_renewing",
    "coord.client.large_reads": (
        "whole=request_range fitting=request_page in_pages=request_in_pages"
    ),
    "coord.client.sans_io.core": "ClientCore.keep=start_renewing",
    "coord.client.sans_io.leases": "LeaseKeeper.keep=start_renewing",
    "coord.client.sans_io.packets": "WritePacket.keep=subset",
    "coord.client.sans_io.routes": "Routes.heard=mark_active Routes.shut_out=on_auth_failure",
    "coord.doctor.clusters": "Foreigner=ForeignNode",
    "coord.node.parts": (
        "NodeParts(vitals)=host_stats NodeParts.vitals=host_stats NodeParts(turns)=loop_latency "
        "NodeParts.turns=loop_latency NodeParts(saving)=snapshotter NodeParts.saving=snapshotter "
        "NodeParts(applying)=applier NodeParts.applying=applier"
    ),
    "coord.node.peers": (
        "Knock=JoinRequest KnockReply=JoinReply Dismissal=NotAMember Verdict=JoinDecision"
    ),
    "coord.node.refusals": "mend_write_frame=sanitize_write_frame",
    "coord.raft.messages": "Standing=SoftState",
    "coord.raft.progress": "Window=Inflights Shipment=SnapshotTransfer Progress.shipment=transfer",
    "coord.recipes.gates.condition_reads": "judge=evaluate_leaf",
    "coord.recipes.gates.conditions": "verdict=evaluate",
    "coord.recipes.parts.line": "first_of=read_first",
    "coord.recipes.parts.timer": "LOOK_S=RECHECK_S",
    "coord.store.mvcc.keyspace": "Keyspace.tell_scans=notify_scans Keyspace.pause=@pause",
    "coord.store.mvcc.packer": "Packing=PackingSettings",
    "coord.store.snapshots.restart": "Survey=SnapshotSummary",
    "coord.store.watches": "Sighting=EventBatch",
    "coord.transport.addresses": "let_go=close_listener",
    "coord.transport.link_fault": "LinkFault.note=record",
    "coord.transport.memory": "Weather=FaultRates",
    "coord.transport.memory_clients": "ClientField=ClientNetwork",
    "coord.transport.memory_peers": (
        "MemoryPeers.note_departure=count_sent MemoryPeers.note_arrival=count_arrived"
    ),
    "coord.transport.refusal_report": "RefusalReport.tell=report",
    "coord.transport.zeromq_monitor": "LinkMonitor=coord.transport.zeromq_retired:LinkMonitor",
    "coord.transport.zeromq_socket": (
        "connect=coord.transport.zeromq_retired:connect "
        "new_dealer=coord.transport.zeromq_retired:new_dealer"
    ),
    "coord.transport.zmtp_connection": "ConnectionEnded.is_told=is_remote",
    "coord.transport.zmtp_outgoing": "Outgoing.look=poll",
    "coord.transport.zmtp_poller": "Tended=Pollable",
    "coord.transport.zmtp_wire": "Unfit=SkippedMessage",
    "coord.wal.growth": "Growth=LogGrowth",
    "coord.workers.app.app": "P=coord.workers.app.registry:P R=coord.workers.app.registry:R",
    "coord.workers.app.load": "NAMES_TOLD=NAMES_LISTED",
    "coord.workers.child.attempt": (
        "REPORTS_APART_S=coord.workers.child.job_context:REPORTS_APART_S "
        "Reports=coord.workers.child.job_context:Reports "
        "SPAWNED_BYTES_MAX=coord.workers.child.job_context:SPAWNED_BYTES_MAX "
        "SPAWNED_MAX=coord.workers.child.job_context:SPAWNED_MAX "
        "loaded=coord.workers.child.job_functions:loaded "
        "Attempt=Execution Execution.hear=request_stop Execution.tell_log=request_log"
    ),
    "coord.workers.child.channel": (
        "LOOK_S=POLL_S IDLE_LOOKS=coord.workers.retired.listener:IDLE_LOOKS"
    ),
    "coord.workers.child.concurrent": "serve_beside_each_other=serve_concurrently",
    "coord.workers.child.process": "mind_signals_in_forks=reset_signals_in_forks",
    "coord.workers.child.sequential": "KeptLoop=ReusedLoop",
    "coord.workers.child_protocol": (
        "Begin=Configure Run=RunJob TellLog=RequestLog Report=ProgressReport PutOff=Snoozed "
        "Said=LogChunk NotOurs=FramingError Listen=LogListener Tail.tell=notify"
    ),
    "coord.workers.console.application": "API=coord.workers.console.old_routes:API",
    "coord.workers.doctor.facts": "UNMOVED_MS=coord.workers.retired.thresholds:UNMOVED_MS",
    "coord.workers.doctor.findings": (
        "LATE_MS=coord.workers.retired.thresholds:LATE_MS "
        "WAITED_MS=coord.workers.retired.thresholds:WAITED_MS CAUSES_TOLD=CAUSES_LISTED"
    ),
    "coord.workers.functions.context": "said_to_wait=report_wait SAY_AFTER_S=REPORT_AFTER_S",
    "coord.workers.functions.runnable": "told=published_parameters",
    "coord.workers.gates.chore": (
        "GateChore.run(term)=tenure GateUpdater(term)=tenure GateUpdater.term=tenure "
        "Keeper=GateUpdater"
    ),
    "coord.workers.gates.conditions": "words=condition_text Given=SignalRecord",
    "coord.workers.gates.gate": "Note=GateEvent GateKeys=GatePlaces",
    "coord.workers.gates.store": "Standing=GateStatus",
    "coord.workers.limits.store": "Standing=LimitStatus",
    "coord.workers.overview.unrunnable": "look_for_unrun=find_unrunnable Unrun=UnrunnableGroup",
    "coord.workers.pipelines.cache": "PipelineCache.look_again=mark_changed",
    "coord.workers.pipelines.chore": "PipelineChore.run(term)=tenure",
    "coord.workers.pipelines.plan": (
        "next_look=next_check_unix_ms verdict=evaluate_stage Revive=RetryFailedJobs"
    ),
    "coord.workers.pipelines.results": "PAGE_ENDINGS=PAGE_OUTCOMES",
    "coord.workers.pipelines.spec": "Pipeline.needs_repairs=@needs_repairs",
    "coord.workers.pipelines.stage_jobs": (
        "StageJobs(term)=tenure StageJobs.term=tenure StageJobs(site)=job_space "
        "StageJobs.site=job_space"
    ),
    "coord.workers.retired.fetcher": (
        "OFFERS_MAX=coord.workers.retired.offers:OFFERS_MAX "
        "TAKE_BACK_S=coord.workers.retired.offers:TAKE_BACK_S "
        "Take=coord.workers.retired.offers:Take Offers=coord.workers.retired.offers:Offers "
        "QueueFetcher.let_go=@let_go Fetcher.let_go=@let_go_in_queue "
        "Fetcher.look_for_left=recheck_left Fetcher.look_for_room=on_capacity "
        "Fetcher.look=update_waits"
    ),
    "coord.workers.retired.free_slots": "FreeSlots.looks=reads",
    "coord.workers.retired.offers": (
        "Offers.let_go=@let_go note_of=assignment_key Offers.standing=is_published"
    ),
    "coord.workers.schedules.manual_runs": (
        "BACKFILL_MAX=coord.workers.schedules.manual_runs.single_run:BACKFILL_MAX "
        "backfill=coord.workers.schedules.manual_runs.single_run:backfill "
        "count_to_fill=coord.workers.schedules.manual_runs.single_run:count_to_fill "
        "known_schedule=coord.workers.schedules.manual_runs.single_run:known_schedule "
        "run=coord.workers.schedules.manual_runs.single_run:run"
    ),
    "coord.workers.schedules.scheduler.chore": (
        "ScheduleChore.run(term)=tenure cancel_previous(term)=tenure "
        "cancel_standing=cancel_previous Agenda=CheckTimes"
    ),
    "coord.workers.schedules.scheduler.firing": "Known=ScheduleSnapshot standing_job=active_job",
    "coord.workers.schedules.scheduler.plan": "Fire=Interval DUES_MAX=DUE_TIMES_MAX",
    "coord.workers.steward.chore": (
        "Chore.run(term)=tenure commit_txns(term)=tenure SoonerNews=EarliestDueWatch "
        "MOVES_BYTES=TXNS_BYTES make_moves=commit_txns MOVES_MAX=TXNS_MAX"
    ),
    "coord.workers.steward.due": "DueChore.run(term)=tenure DueSteps(term)=tenure",
    "coord.workers.worker.children.child_pool": (
        "ChildPool.tell_log=request_log Pace=RunTimes RunTimes.note=record "
        "ChildPool.started=on_started ChildPool.reported=on_progress "
        "ChildPool.asked=on_flow_message ChildPool.said=on_log ChildPool.loaded=on_loaded "
        "ChildPool.answered=@answered ChildPool.recalled=on_recalled ChildPool.died=on_died "
        "ChildPool.words=last_output "
        "AHEAD_IN_CHILD_MAX=coord.workers.worker.children.run_times:AHEAD_IN_CHILD_MAX "
        "AHEAD_IN_CHILD_US=coord.workers.worker.children.run_times:AHEAD_IN_CHILD_US "
        "AHEAD_IN_WORKER_MAX=coord.workers.worker.children.run_times:AHEAD_IN_WORKER_MAX "
        "AHEAD_IN_WORKER_US=coord.workers.worker.children.run_times:AHEAD_IN_WORKER_US "
    ),
    "coord.workers.worker.children.child_process": (
        "last_words=last_output ChildProcess.words=output"
    ),
    "coord.workers.worker.claiming.unrunnable_jobs": (
        "LeftJobs.look=update_waits UnrunnableJobs.judge=decide"
    ),
    "coord.workers.worker.committing.committer": (
        "SETTLEMENT_BYTES_MAX=coord.workers.worker.committing.settlement:SETTLEMENT_BYTES_MAX "
        "settling=coord.workers.worker.committing.settlement:settlement_txn "
        "size_bytes=coord.workers.worker.committing.settlement:size_bytes "
        "settled=coord.workers.worker.committing.settlement:settlement_result "
        "Committer.look=flush_soon Committer.quiet=wait_idle UNDER_WAY_MAX=IN_FLIGHT_MAX"
    ),
    "coord.workers.worker.held_job": (
        "Retry=RetryLater Snooze=SnoozeUntil bury=dead_letter Verdict=Decision "
        "judge=decide_next_step"
    ),
    "coord.workers.worker.membership.clock_check": (
        "ClockCheck.keep=run AsksStatus=StatusClient AsksAll=ClusterStatusClient LOOK_S=CHECK_S"
    ),
    "coord.workers.worker.membership.registration": (
        "Registration.keep=run Registration.say_under=put_ephemeral "
        "Registration.follow_orders=follow_commands"
    ),
    "coord.workers.worker.running.job_requests": (
        "Cancels=CancelRequests CancelRequests.follow=@follow"
    ),
    "coord.workers.worker.session": (
        "WorkerSession.started=on_started WorkerSession.reported=on_progress "
        "WorkerSession.asked=on_flow_message WorkerSession.said=on_log WorkerSession.ended=@ended "
        "WorkerSession.returned=on_returned WorkerSession.room=on_capacity "
        "WorkerSession.fetched=@fetched WorkerSession.freed=@freed WorkerSession.settled=@settled "
        "WorkerSession.wanted=@wanted WorkerSession.tell_stacks=publish_stacks "
        "STACKS_S=coord.workers.worker.membership.member:STACKS_S "
        "NO_JOB=coord.workers.worker.held_job:NO_JOB "
        "all_chores=coord.workers.worker.membership.chores:all_chores "
        "LOOK_S=coord.workers.worker.running.dispatcher:SWEEP_S "
        "KEEP_S=coord.workers.worker.running.dispatcher:BACKLOG_WAIT_S"
    ),
    "coord.workers.worker.telemetry": "Tally=WorkerCounters log_verdict=log_decision",
    "coord.workers.worker_registry": (
        "Order=WorkerCommand Knowing=WorkerFunctions JOBS_TOLD_MAX=JOBS_LISTED_MAX "
        "give_order=send_command read_order=read_command why_unrun=why_unrunnable "
        "unrun_text=unrunnable_text unrun_in=unrunnable_in left_unrun=read_unrunnable "
        "knowing_workers=read_worker_functions living_workers=read_live_workers"
    ),
}
"""For each module: `OLD=NEW`, `OLD=module:NEW`, `Class.OLD=NEW` or `Class.OLD=@ADAPTER`.

A renamed parameter of a function, method or constructor is `callable(OLD)=NEW`. These modules had
the old names under their present path, so every import adds them; see `import_hook`.
"""

RENAMED_IN_MOVED: dict[str, str] = {
    "coord.cli.demo.index.display": "Bars.say=log Lines.say=log",
    "coord.cli.demo.index.summary": "in_words=summary_lines",
    "coord.cli.jobs.bars": "Drawn=LiveBars",
    "coord.cli.jobs.job": (
        "cancel=coord.cli.jobs.job_actions:cancel retry=coord.cli.jobs.job_actions:retry "
        "list_=coord.cli.jobs.job_list:list_ logs=coord.cli.jobs.job_logs:logs "
        "show=coord.cli.jobs.job_show:show"
    ),
    "coord.cli.jobs.parts.known_names": (
        "tell_unknown=warn_unknown tell_if_nobody_runs=warn_if_unrunnable"
    ),
    "coord.cli.jobs.schedules.schedule_options": "Said=GivenOptions",
    "coord.cli.jobs.workers.reload": "LOOK_S=POLL_S",
    "coord.cli.jobs.workers.worker_start": (
        "GC_THRESHOLD=coord.cli.jobs.workers.worker_process:GC_THRESHOLD"
    ),
    "coord.cli.recipes.command_runner": "say=write_lines",
    "coord.cli.recipes.connection": "until_told=until_signalled",
    "coord.cli.recipes.queue_consumer": "Taking=ItemConsumer Tell=Reporter",
    "coord.client.sans_io.authenticator": "LogIns=Authenticator",
    "coord.node.clients.guard": (
        "Guard.judge_reads=authorize_reads Guard.judge_watch=authorize_watch"
    ),
    "coord.node.clients.hasher": "Hashing=Hasher",
    "coord.node.clients.intake": "Intake.spread_news=broadcast_changes",
    "coord.node.clients.long_reads": (
        "LongReads.take=enqueue_if_long LongReads.go_on=step LongReads.jobs=pending"
    ),
    "coord.node.clients.outbox": "Outbox.note_errors=count_errors",
    "coord.node.clients.proposer": "Proposing=Proposer",
    "coord.node.clients.read_server": "Answering=ReadServer",
    "coord.node.clients.streams": (
        "Streams.heard=mark_active Streams.let_go_silent=expire_silent "
        "Streams.tell_progress=send_progress Streams.judge_again=reauthorize"
    ),
    "coord.node.clients.write_authorizer": (
        "Screening=WriteAuthorizer Screened=AuthorizedWrites "
        "WriteAuthorizer.changes_users=@changes_users"
    ),
    "coord.node.clients.writes": "Drain=WriteBatch",
    "coord.node.log.consensus": (
        "Consensus.send_news=send_commits Consensus.standing_changed=soft_state_changed "
        "Consensus.standing=soft_state"
    ),
    "coord.node.membership.bootstrap": "Arrival=Bootstrap Newcomer=JoinOptions",
    "coord.node.membership.directory": "Directory.has_heard_all=all_introduced",
    "coord.node.membership.host_stats": "Vitals=HostStats HostStats.note=sample",
    "coord.node.membership.loop_latency": "Turns=LoopLatency LoopLatency.note=record",
    "coord.node.membership.members": "Members.hear=on_peer_frame",
    "coord.node.membership.non_members": (
        "Callers=NonMembers NonMembers.note=record NonMembers.told=recent"
    ),
    "coord.node.membership.silence": "Silence=SilenceLog SilenceLog.look=check",
    "coord.node.server.round_trips": "RoundTrips.note=record",
    "coord.node.state.applier": "Applying=Applier",
    "coord.node.state.maintenance": "Chores=Maintenance",
    "coord.node.state.snapshotter": "Saving=Snapshotter",
    "coord.process.echo": "say_if_read=write_nonblocking Echo.say=write",
    "coord.recipes.parts.waits": "until_told=until_set",
    "coord.store.dedup": "Writer.keep=record",
    "coord.store.mvcc.history": "History.befores=prev_kvs",
    "coord.transport.memory_faults": "Weather=FaultRates",
    "coord.workers.app.registry": "Declaring=JobDecorator",
    "coord.workers.functions.function": "Enqueuing=Enqueuer",
    "coord.workers.jobs.fields.templates": (
        "named_early=fill_known_limits without=templates_not_using"
    ),
    "coord.workers.jobs.job": (
        "headline=coord.workers.jobs.fields.tracebacks:headline "
        "BadArguments=coord.workers.jobs.fields.bad_arguments:BadArguments "
        "not_kept=coord.workers.jobs.fields.bad_arguments:not_kept encode_ending=encode_outcome "
        "decode_ending=decode_outcome ending_prefix=outcome_prefix"
    ),
    "coord.workers.jobs.job_space": (
        "KNOWN_MAX=coord.workers.retired.free_slots:KNOWN_MAX "
        "QUEUES_MAX=coord.workers.retired.free_slots:QUEUES_MAX "
        "RELEASES_MAX=coord.workers.retired.free_slots:RELEASES_MAX "
        "FreeSlots=coord.workers.retired.free_slots:FreeSlots JobSpace.slots=@slots Site=JobSpace"
    ),
    "coord.workers.jobs.keys": "QueuePlaces=QueueKeys",
    "coord.workers.jobs.lifecycle.transitions": (
        "tell=announce_left tell_no_more=retract_left Slot=coord.workers.retired.free_slots:Slot "
        "HANDED_BYTES_MAX=coord.workers.retired.free_slots:HANDED_BYTES_MAX "
        "assign=coord.workers.retired.free_slots:assign "
        "slot_of=coord.workers.retired.free_slots:slot_of Move=PendingTxn"
    ),
    "coord.workers.jobs.operations.cancellation": (
        "CHUNK_JOBS=coord.workers.jobs.operations.purge:CHUNK_JOBS "
        "REASON=coord.workers.jobs.operations.purge:REASON "
        "purge=coord.workers.jobs.operations.purge:purge "
        "drop=coord.workers.jobs.operations.purge:drop"
    ),
    "coord.workers.jobs.operations.enqueue": (
        "BUILT_AT_ONCE=coord.workers.jobs.operations.bulk_enqueue:BUILT_AT_ONCE "
        "CHUNK_BYTES=coord.workers.jobs.operations.bulk_enqueue:CHUNK_BYTES "
        "enqueue_many=coord.workers.jobs.operations.bulk_enqueue:enqueue_many "
        "has_key=coord.workers.jobs.queries.business_keys:key_holder"
    ),
    "coord.workers.jobs.queries.listing": (
        "LOOKED_AT_MAX=coord.workers.jobs.queries.search:SCANNED_MAX "
        "READ_AT_ONCE=coord.workers.jobs.queries.search:READ_AT_ONCE "
        "search=coord.workers.jobs.queries.search:search"
    ),
    "coord.workers.jobs.queries.lookup": (
        "standing=status_from_key Found=coord.workers.jobs.queries.status:Found"
    ),
    "coord.workers.jobs.queries.waits": (
        "LOOK_ENDINGS=READ_OUTCOMES LOOK_JOBS=READ_JOBS ending_of=outcome_of Told=IndexedOutcome"
    ),
    "coord.workers.jobs.states": "Step=Transition STEPS=TRANSITIONS",
    "coord.workers.limits.chore": (
        "AdmissionChore.run(term)=tenure park_ready(term)=tenure Attention=WorkQueue"
    ),
    "coord.workers.overview.reader": "look=read_overview",
    "coord.workers.pipelines.cleanup": "forget_for_ever(term)=tenure",
    "coord.workers.pipelines.explanation": "FAILED_TOLD=FAILED_LISTED",
    "coord.workers.pipelines.keys": "PipelineKeys=PipelinePlaces",
    "coord.workers.pipelines.stepper": (
        "Stepper(term)=tenure ID_CHARS=coord.workers.pipelines.cache:ID_CHARS "
        "View=coord.workers.pipelines.cache:PipelineCache"
    ),
    "coord.workers.schedules.edits.edits": (
        "Signed=EditAuthor Desk=EditContext EditContext.undo=@undo_edit"
    ),
    "coord.workers.schedules.keys": "ScheduleKeys=SchedulePlaces",
    "coord.workers.schedules.manual_runs.single_run": (
        "known_schedule(desk)=context run(desk)=context "
        "backfill=coord.workers.schedules.manual_runs.backfills:backfill backfill(desk)=context "
        "count_to_fill=coord.workers.schedules.manual_runs.backfill_plan:count_to_fill "
        "BACKFILL_MAX=coord.workers.schedules.schedule:BACKFILL_MAX"
    ),
    "coord.workers.schedules.schedule": "State=ScheduleState Firing=Interval",
    "coord.workers.timetable.times": "count_dues=count_due_times",
}
"""The same for modules that had the old names under another path. Only that path adds them."""


class _Alias:
    """Forwards to another attribute by name, so that overrides in subclasses apply."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> object:
        return getattr(owner if instance is None else instance, self._name)

    def __set__(self, instance: object, value: object) -> None:
        setattr(instance, self._name, value)


def _accept_keyword(holder: object, name: str, old: str, new: str) -> None:
    """Let a callable take its parameter `new` also by the released name, which it then shows."""
    import inspect

    if isinstance(function := getattr(holder, name), type):
        holder, name, function = function, "__init__", vars(function)["__init__"]
    signature = inspect.signature(function)
    if old in signature.parameters:
        return  # the module was imported by two of its names

    def call(*args: object, **kwargs: object) -> Any:
        if old in kwargs and new not in kwargs:
            kwargs[new] = kwargs.pop(old)
        return function(*args, **kwargs)

    async def call_async(*args: object, **kwargs: object) -> Any:
        return await call(*args, **kwargs)

    wrapper: Any = call_async if inspect.iscoroutinefunction(function) else call
    functools.update_wrapper(wrapper, function)
    shown = [it.replace(name=old) if it.name == new else it for it in signature.parameters.values()]
    wrapper.__signature__ = signature.replace(parameters=shown)
    setattr(holder, name, wrapper)


def add_old_names(module_name: str) -> None:
    """Give an imported module, and its classes, the old names that the tables list."""
    namespace = vars(sys.modules[module_name])
    elsewhere: dict[str, str] = {}

    def find(name: str) -> object:
        # Imported on first use, because the other module may import this one.
        if name not in elsewhere:
            raise AttributeError(f"module {module_name!r} has no attribute {name!r}")
        home, new = elsewhere[name].split(":")
        module = importlib.import_module(home)
        add_old_names(home)  # the object may also have been renamed there, or have moved again
        return getattr(module, new)

    entries = RENAMED.get(module_name) or RENAMED_IN_MOVED.get(module_name, "")
    for entry in entries.split():
        old, new = entry.split("=")
        owner, _, attribute = old.rpartition(".")
        if old.endswith(")"):
            name, keyword = attribute.removesuffix(")").split("(")
            holder = namespace[owner] if owner else sys.modules[module_name]
            _accept_keyword(holder, name, keyword, new)
        elif new.startswith("@"):
            setattr(namespace[owner], attribute, getattr(adapters, new[1:]))
        elif owner:
            setattr(namespace[owner], attribute, _Alias(new))
        elif ":" in new:
            elsewhere[old] = new
            namespace["__getattr__"] = find
        else:
            namespace[old] = namespace[new]
