"""Makes moved modules importable by their old names.

This table contains all old names, so no files are needed for them.
"""

import importlib
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import Any

from coord.old_names.renamed import add_old_names

MOVED = {
    "coord.celery.reading": "coord.celery.prefix_reads",
    "coord.celery.wrapping": "coord.celery.patches",
    "coord.certificates.making": "coord.certificates.issuer",
    "coord.certificates.reading": "coord.certificates.certificate",
    "coord.certificates.serving": "coord.certificates.server_context",
    "coord.cli.jobs.confirming": "coord.cli.jobs.confirmation",
    "coord.cli.jobs.pipeline_following": "coord.cli.jobs.pipeline_show",
    "coord.cli.jobs.redrawing": "coord.cli.jobs.redraw",
    "coord.cli.recipes.queue_gating": "coord.cli.recipes.gate_commands",
    "coord.cli.recipes.queue_taking": "coord.cli.recipes.queue_consumer",
    "coord.cli.recipes.running": "coord.cli.recipes.command_runner",
    "coord.client.connecting": "coord.client.factory",
    "coord.client.log_ins": "coord.client.authenticator",
    "coord.client.outlasting": "coord.client.shield",
    "coord.client.pacing": "coord.client.backoff",
    "coord.client.racing": "coord.client.tasks",
    "coord.node.clients.answering": "coord.node.clients.read_server",
    "coord.node.clients.hashing": "coord.node.clients.hasher",
    "coord.node.clients.proposing": "coord.node.clients.proposer",
    "coord.node.clients.screening": "coord.node.clients.write_authorizer",
    "coord.node.data_folder.restoring": "coord.node.data_folder.restore",
    "coord.node.data_folder.starting": "coord.node.data_folder.startup",
    "coord.node.membership.arrival": "coord.node.membership.bootstrap",
    "coord.node.membership.callers": "coord.node.membership.non_members",
    "coord.node.membership.duties": "coord.node.membership.health_policy",
    "coord.node.membership.troubles": "coord.node.membership.degradation",
    "coord.node.membership.turns": "coord.node.membership.loop_latency",
    "coord.node.membership.vitals": "coord.node.membership.host_stats",
    "coord.node.server.ending": "coord.node.server.exit_notice",
    "coord.node.state.applying": "coord.node.state.applier",
    "coord.node.state.chores": "coord.node.state.maintenance",
    "coord.node.state.packing": "coord.node.state.packing_pace",
    "coord.node.state.saving": "coord.node.state.snapshotter",
    "coord.recipes.parts.waiting": "coord.recipes.parts.waits",
    "coord.store.once": "coord.store.dedup",
    "coord.store.packing": "coord.store.packer",
    "coord.transport.memory_weather": "coord.transport.memory_faults",
    "coord.wal.reading": "coord.wal.reader",
    "coord.workers.app.batching": "coord.workers.app.batch_function",
    "coord.workers.app.running": "coord.workers.app.runnable",
    "coord.workers.console.redaction": "coord.workers.views.redaction",
    "coord.celery.command": "coord.cli.celery",
    "coord.celery.joint": "coord.celery.batch",
    "coord.cli.parent_death": "coord.process.parent_death",
    "coord.cli.text_files": "coord.process.text_files",
    "coord.client.process": "coord.process.forks",
    "coord.client.pump": "coord.client.driver Pump=Driver",
    "coord.clock": "coord.process.clock",
    "coord.codec": "coord.protocol.codec",
    "coord.directory_sync": "coord.process.directory_sync",
    "coord.frames": "coord.protocol.frames",
    "coord.ids": "coord.protocol.ids",
    "coord.limits": "coord.protocol.limits",
    "coord.model": "coord.protocol.model",
    "coord.monitoring.echo": "coord.process.echo",
    "coord.moved": "coord.old_names.moved",
    "coord.node.affinity": "coord.node.server.affinity",
    "coord.node.answering": "coord.node.clients.read_server",
    "coord.node.applying": "coord.node.state.applier",
    "coord.node.arrival": "coord.node.membership.bootstrap",
    "coord.node.callers": "coord.node.membership.non_members",
    "coord.node.chores": "coord.node.state.maintenance",
    "coord.node.cluster_time": "coord.node.log.cluster_time",
    "coord.node.consensus": "coord.node.log.consensus",
    "coord.node.directory": "coord.node.membership.directory",
    "coord.node.exposure": "coord.node.server.exposure",
    "coord.node.fetches": "coord.node.clients.fetches",
    "coord.node.folder": "coord.node.data_folder.folder",
    "coord.node.free_port": "coord.node.server.free_port",
    "coord.node.guard": "coord.node.clients.guard",
    "coord.node.hashing": "coord.node.clients.hasher",
    "coord.node.intake": "coord.node.clients.intake",
    "coord.node.links": "coord.node.server.links",
    "coord.node.logging": "coord.node.server.logging",
    "coord.node.long_reads": "coord.node.clients.long_reads",
    "coord.node.member_changes": "coord.node.membership.member_changes",
    "coord.node.members": "coord.node.membership.members",
    "coord.node.metrics": "coord.node.server.metrics",
    "coord.node.monitoring": "coord.node.server.monitoring",
    "coord.node.offline": "coord.node.data_folder.offline",
    "coord.node.outbox": "coord.node.clients.outbox",
    "coord.node.probes": "coord.node.clients.probes",
    "coord.node.proposing": "coord.node.clients.proposer",
    "coord.node.reads": "coord.node.log.reads",
    "coord.node.restoring": "coord.node.data_folder.restore",
    "coord.node.round_trips": "coord.node.server.round_trips",
    "coord.node.saving": "coord.node.state.snapshotter",
    "coord.node.screening": "coord.node.clients.write_authorizer",
    "coord.node.silence": "coord.node.membership.silence",
    "coord.node.starting": "coord.node.data_folder.startup",
    "coord.node.status": "coord.node.clients.status",
    "coord.node.streams": "coord.node.clients.streams",
    "coord.node.turns": "coord.node.membership.loop_latency",
    "coord.node.vitals": "coord.node.membership.host_stats",
    "coord.node.watch_frames": "coord.node.clients.watch_frames",
    "coord.node.watch_history": "coord.node.clients.watch_history",
    "coord.node.writes": "coord.node.clients.writes",
    "coord.old_names.recipes": "coord.old_names.on_path.recipes",
    "coord.old_names.transport": "coord.old_names.on_path.transport",
    "coord.old_names.workers": "coord.old_names.on_path.workers",
    "coord.recipes.batch_gate": "coord.recipes.gates.batch_gate",
    "coord.recipes.claims": "coord.recipes.parts.claims",
    "coord.recipes.commands.config": "coord.cli.recipes.config",
    "coord.recipes.commands.connection": "coord.cli.recipes.connection",
    "coord.recipes.commands.elect": "coord.cli.recipes.elect",
    "coord.recipes.commands.items": "coord.cli.recipes.items",
    "coord.recipes.commands.lock": "coord.cli.recipes.lock",
    "coord.recipes.commands.progress": "coord.cli.recipes.progress",
    "coord.recipes.commands.queue_gate": "coord.cli.recipes.queue_gate",
    "coord.recipes.commands.queue_gating": "coord.cli.recipes.gate_commands",
    "coord.recipes.commands.queue_items": "coord.cli.recipes.queue_items",
    "coord.recipes.commands.queue_taking": "coord.cli.recipes.queue_consumer",
    "coord.recipes.commands.reaper": "coord.cli.recipes.reaper",
    "coord.recipes.commands.rest": "coord.cli.recipes.rest",
    "coord.recipes.commands.running": "coord.cli.recipes.command_runner",
    "coord.recipes.commands.service": "coord.cli.recipes.service",
    "coord.recipes.conditions": (
        "coord.recipes.gates.conditions DEPTH_MAX=coord.recipes.gates.condition_tree:DEPTH_MAX"
    ),
    "coord.recipes.decoding": "coord.recipes.parts.decoding",
    "coord.recipes.expiry": "coord.recipes.parts.expiry",
    "coord.recipes.gate": "coord.recipes.gates.gate",
    "coord.recipes.gate_cycles": "coord.recipes.gates.gate",
    "coord.recipes.gate_leaves": "coord.recipes.gates.condition_reads",
    "coord.recipes.gate_records": (
        "coord.recipes.gates.records Look=GateReading first_of=coord.recipes.parts.interfaces:only"
    ),
    "coord.recipes.gate_watch": "coord.recipes.gates.watch",
    "coord.recipes.hold": "coord.recipes.parts.hold",
    "coord.recipes.idle": "coord.recipes.parts.idle",
    "coord.recipes.line": "coord.recipes.parts.line",
    "coord.recipes.partition_view": "coord.recipes.partitioner",
    "coord.recipes.port": "coord.recipes.parts.interfaces",
    "coord.recipes.signal_gate": "coord.recipes.gates.signal_gate",
    "coord.recipes.testing.actor": "coord.simulation.recipes.actor",
    "coord.recipes.testing.barring": "coord.simulation.recipes.barriers",
    "coord.recipes.testing.building": "coord.simulation.recipes.builds",
    "coord.recipes.testing.campaign": "coord.simulation.recipes.campaign",
    "coord.recipes.testing.cast": "coord.simulation.recipes.workloads",
    "coord.recipes.testing.combining": "coord.simulation.recipes.combined_gates",
    "coord.recipes.testing.command": "coord.simulation.recipes.command",
    "coord.recipes.testing.configuring": "coord.simulation.recipes.configs",
    "coord.recipes.testing.dividing": "coord.simulation.recipes.partitions",
    "coord.recipes.testing.gating": "coord.simulation.recipes.gates",
    "coord.recipes.testing.grouping": "coord.simulation.recipes.groups",
    "coord.recipes.testing.hold_checks": "coord.simulation.recipes.hold_checks",
    "coord.recipes.testing.holders": "coord.simulation.recipes.holders",
    "coord.recipes.testing.impatience": "coord.simulation.recipes.cancellations",
    "coord.recipes.testing.journal": "coord.simulation.recipes.journal",
    "coord.recipes.testing.kinds": "coord.simulation.recipes.kinds",
    "coord.recipes.testing.luck": "coord.simulation.recipes.random_source",
    "coord.recipes.testing.meeting": "coord.simulation.recipes.double_barriers",
    "coord.recipes.testing.noticing": "coord.simulation.recipes.monitors",
    "coord.recipes.testing.player": "coord.simulation.recipes.player",
    "coord.recipes.testing.queue_checks": "coord.simulation.recipes.queue_checks",
    "coord.recipes.testing.queueing": "coord.simulation.recipes.queues",
    "coord.recipes.testing.random_source": "coord.simulation.recipes.random_source",
    "coord.recipes.testing.reading": "coord.simulation.recipes.read_counter",
    "coord.recipes.testing.reporting": "coord.simulation.recipes.progress",
    "coord.recipes.testing.serving": "coord.simulation.recipes.registries",
    "coord.recipes.testing.sim": "coord.simulation.recipes.__main__",
    "coord.recipes.testing.telling": "coord.simulation.recipes.boards",
    "coord.recipes.testing.truth": "coord.simulation.recipes.key_history",
    "coord.recipes.testing.world": "coord.simulation.recipes.world",
    "coord.recipes.timer": "coord.recipes.parts.timer",
    "coord.recipes.waiting": "coord.recipes.parts.waits",
    "coord.requests": "coord.protocol.requests",
    "coord.testing.administrator": "coord.simulation.cluster.administrator",
    "coord.testing.campaign": "coord.simulation.cluster.campaign",
    "coord.testing.chaos.__main__": "coord.simulation.chaos.cluster.__main__",
    "coord.testing.chaos.campaign": "coord.simulation.chaos.cluster.campaign",
    "coord.testing.chaos.members": "coord.simulation.chaos.cluster.members",
    "coord.testing.chaos.records": "coord.simulation.chaos.cluster.records",
    "coord.testing.client_script": "coord.simulation.cluster.harness.client_script",
    "coord.testing.clients": "coord.simulation.cluster.clients",
    "coord.testing.cores": "coord.simulation.cluster.harness.cores",
    "coord.testing.counting": "coord.simulation.cluster.harness.counting_client",
    "coord.testing.damage": "coord.simulation.cluster.damage",
    "coord.testing.decoder_targets": "coord.simulation.cluster.harness.decoder_targets",
    "coord.testing.disk": "coord.simulation.cluster.disk",
    "coord.testing.dumb_store": "coord.simulation.cluster.reference_store",
    "coord.testing.faults": "coord.simulation.cluster.faults",
    "coord.testing.feed": "coord.simulation.cluster.harness.feed",
    "coord.testing.history": "coord.simulation.cluster.history",
    "coord.testing.history_checks": "coord.simulation.cluster.history_checks",
    "coord.testing.host": "coord.simulation.cluster.host",
    "coord.testing.instant_node": "coord.simulation.cluster.harness.instant_node",
    "coord.testing.invariants": "coord.simulation.cluster.invariants",
    "coord.testing.lease_checks": "coord.simulation.cluster.lease_checks",
    "coord.testing.linearizability": "coord.simulation.cluster.linearizability",
    "coord.testing.listener": "coord.simulation.cluster.harness.listener",
    "coord.testing.listening_node": "coord.simulation.cluster.harness.listening_node",
    "coord.testing.log_driver": "coord.simulation.cluster.harness.log_driver",
    "coord.testing.log_image": "coord.simulation.cluster.log_image",
    "coord.testing.logs": "coord.simulation.cluster.harness.logs",
    "coord.testing.lone_core": "coord.simulation.cluster.harness.lone_core",
    "coord.testing.lone_node": "coord.simulation.cluster.harness.lone_node",
    "coord.testing.loop_process": "coord.simulation.cluster.loop_process",
    "coord.testing.losses": "coord.simulation.cluster.losses",
    "coord.testing.machine": "coord.simulation.cluster.machine",
    "coord.testing.member_checks": "coord.simulation.cluster.member_checks",
    "coord.testing.member_host": "coord.simulation.cluster.member_host",
    "coord.testing.minority": "coord.simulation.cluster.minority",
    "coord.testing.nemesis": "coord.simulation.cluster.nemesis",
    "coord.testing.node_fleet": "coord.simulation.chaos.node_fleet",
    "coord.testing.operator": "coord.simulation.cluster.operator",
    "coord.testing.plain_disk": "coord.simulation.cluster.plain_disk",
    "coord.testing.process": "coord.simulation.cluster.process",
    "coord.testing.raft_campaign": "coord.simulation.cluster.raft_campaign",
    "coord.testing.raft_world": "coord.simulation.cluster.raft_world",
    "coord.testing.register": "coord.simulation.cluster.register",
    "coord.testing.relay": "coord.simulation.cluster.harness.relay",
    "coord.testing.replay": "coord.simulation.cluster.replay",
    "coord.testing.scenario": "coord.simulation.cluster.harness.scenario",
    "coord.testing.schedule": "coord.simulation.cluster.schedule",
    "coord.testing.sickness": "coord.simulation.cluster.gray_failures",
    "coord.testing.sim": "coord.simulation.cluster.__main__",
    "coord.testing.storage": "coord.simulation.cluster.storage",
    "coord.testing.store_checks": "coord.simulation.cluster.store_checks",
    "coord.testing.store_ops": "coord.simulation.cluster.harness.store_ops",
    "coord.testing.storm": "coord.simulation.cluster.harness.storm",
    "coord.testing.taps": "coord.simulation.cluster.taps",
    "coord.testing.telling": "coord.simulation.cluster.report",
    "coord.testing.tracing": "coord.simulation.cluster.harness.trace",
    "coord.testing.user_checks": "coord.simulation.cluster.user_checks",
    "coord.testing.users": "coord.simulation.cluster.users",
    "coord.testing.violation": "coord.simulation.cluster.violation",
    "coord.testing.virtual_loop": "coord.simulation.cluster.virtual_loop",
    "coord.testing.watch_checks": "coord.simulation.cluster.watch_checks",
    "coord.testing.weather": "coord.simulation.cluster.network_faults",
    "coord.testing.workload": "coord.simulation.cluster.workload",
    "coord.testing.world": "coord.simulation.cluster.world",
    "coord.text_files": "coord.process.text_files",
    "coord.transport.zmtp_door": "coord.transport.zmtp_listener Door=Listener",
    "coord.wal.port": "coord.wal.interfaces",
    "coord.wal.shelf": "coord.wal.snapshot_files SnapshotShelf=SnapshotFiles",
    "coord.workers.app.app": (
        "coord.workers.facade.app P=coord.workers.facade.registry:P "
        "R=coord.workers.facade.registry:R"
    ),
    "coord.workers.app.awaiting": "coord.workers.app.context",
    "coord.workers.app.building": "coord.workers.app.call",
    "coord.workers.app.collecting": "coord.workers.app.handle",
    "coord.workers.app.connections": "coord.workers.facade.connections",
    "coord.workers.app.control": "coord.workers.app.context",
    "coord.workers.app.declaring": "coord.workers.facade.registry",
    "coord.workers.app.django_setup": "coord.workers.facade.django_setup",
    "coord.workers.app.empty": "coord.workers.facade.empty",
    "coord.workers.app.hints": "coord.workers.app.arguments",
    "coord.workers.app.job_function": (
        "coord.workers.app.function Declaring=coord.workers.facade.registry:Declaring"
    ),
    "coord.workers.app.job_type": "coord.workers.app.function",
    "coord.workers.app.load": "coord.workers.facade.load",
    "coord.workers.app.options": (
        "coord.workers.jobs.options OptionChanges=coord.workers.jobs.option_types:OptionChanges"
    ),
    "coord.workers.app.parameters": "coord.workers.app.runnable",
    "coord.workers.app.plain": "coord.workers.app.arguments",
    "coord.workers.app.results": "coord.workers.app.handle",
    "coord.workers.app.signature": "coord.workers.app.arguments",
    "coord.workers.app.templates": "coord.workers.jobs.templates",
    "coord.workers.chaos.__main__": "coord.simulation.chaos.jobs.__main__",
    "coord.workers.chaos.campaign": "coord.simulation.chaos.jobs.campaign",
    "coord.workers.chaos.fleet": "coord.simulation.chaos.jobs.fleet",
    "coord.workers.chaos.jobs": "coord.simulation.chaos.jobs.jobs",
    "coord.workers.chaos.judging": "coord.simulation.chaos.jobs.checks",
    "coord.workers.chaos.nemesis": "coord.simulation.chaos.jobs.nemesis",
    "coord.workers.chaos.plan": "coord.simulation.chaos.jobs.plan",
    "coord.workers.chaos.stopping": "coord.simulation.chaos.jobs.cancellations",
    "coord.workers.chaos.watching": "coord.simulation.chaos.jobs.observer",
    "coord.workers.child.context": "coord.workers.child.attempt",
    "coord.workers.child.forks": "coord.workers.child.process",
    "coord.workers.child.memory": "coord.workers.child.process",
    "coord.workers.child.process_state": "coord.workers.child.process",
    "coord.workers.commands.application": "coord.cli.jobs.application",
    "coord.workers.commands.bars": "coord.cli.jobs.bars",
    "coord.workers.commands.confirming": "coord.cli.jobs.confirmation",
    "coord.workers.commands.crowd": "coord.workers.jobs.concurrently",
    "coord.workers.commands.data_files": "coord.cli.jobs.data_files",
    "coord.workers.commands.doctor": "coord.cli.jobs.doctor",
    "coord.workers.commands.gate": "coord.cli.jobs.gate",
    "coord.workers.commands.gate_condition": "coord.cli.jobs.gate_condition",
    "coord.workers.commands.gate_text": "coord.workers.views.gate_text",
    "coord.workers.commands.init_process": "coord.cli.jobs.init_process",
    "coord.workers.commands.job": "coord.cli.jobs.job",
    "coord.workers.commands.job_logs": "coord.cli.jobs.job_logs",
    "coord.workers.commands.job_options": "coord.cli.jobs.job_options",
    "coord.workers.commands.job_reasons": "coord.cli.jobs.job_reasons",
    "coord.workers.commands.job_store": "coord.cli.jobs.job_store",
    "coord.workers.commands.job_submit": "coord.cli.jobs.job_submit",
    "coord.workers.commands.job_text": "coord.workers.views.job_text",
    "coord.workers.commands.job_wait": "coord.cli.jobs.job_wait",
    "coord.workers.commands.known_names": "coord.cli.jobs.known_names",
    "coord.workers.commands.limit": "coord.cli.jobs.limit",
    "coord.workers.commands.moments": "coord.cli.jobs.moments",
    "coord.workers.commands.pipeline": "coord.cli.jobs.pipeline",
    "coord.workers.commands.pipeline_following": "coord.cli.jobs.pipeline_show",
    "coord.workers.commands.pipeline_source": "coord.cli.jobs.pipeline_source",
    "coord.workers.commands.pipeline_text": "coord.workers.views.pipeline_text",
    "coord.workers.commands.plain": "coord.workers.app.json_form plain=as_json",
    "coord.workers.commands.queue": "coord.cli.jobs.queue",
    "coord.workers.commands.redrawing": "coord.cli.jobs.redraw",
    "coord.workers.commands.schedule": "coord.cli.jobs.schedule",
    "coord.workers.commands.schedule_acts": (
        "coord.cli.jobs.schedule_acts run=coord.cli.jobs.schedule_runs:run "
        "undo=coord.cli.jobs.schedule_undo:undo "
        "backfill=coord.cli.jobs.schedule_runs:backfill "
        "ASK_FROM=coord.cli.jobs.schedule_runs:ASK_FROM"
    ),
    "coord.workers.commands.schedule_options": "coord.cli.jobs.schedule_options",
    "coord.workers.commands.schedule_set": "coord.cli.jobs.schedule_set",
    "coord.workers.commands.schedule_store": "coord.cli.jobs.schedule_store",
    "coord.workers.commands.schedule_text": "coord.workers.views.schedule_text",
    "coord.workers.commands.top": "coord.cli.jobs.top",
    "coord.workers.commands.who": "coord.workers.views.schedule_text",
    "coord.workers.commands.worker": "coord.cli.jobs.worker",
    "coord.workers.commands.worker_log": "coord.workers.worker.telemetry",
    "coord.workers.commands.worker_start": "coord.cli.jobs.worker_start",
    "coord.workers.commands.yaml_text": "coord.cli.jobs.yaml_text",
    "coord.workers.console.activity": "coord.workers.console.api.activity",
    "coord.workers.console.calendar": (
        "coord.workers.console.api.calendar ROUTES=coord.workers.console.old_routes:CALENDAR"
    ),
    "coord.workers.console.celery": (
        "coord.workers.console.api.celery ROUTES=coord.workers.console.old_routes:CELERY"
    ),
    "coord.workers.console.command": "coord.cli.jobs.console",
    "coord.workers.console.errors": "coord.workers.console.api.errors",
    "coord.workers.console.flows": "coord.workers.console.api.flows",
    "coord.workers.console.gates": (
        "coord.workers.console.api.gates ROUTES=coord.workers.console.old_routes:GATES"
    ),
    "coord.workers.console.jobs": (
        "coord.workers.console.api.jobs ROUTES=coord.workers.console.old_routes:JOBS"
    ),
    "coord.workers.console.live": (
        "coord.workers.console.api.live ROUTES=coord.workers.console.old_routes:LIVE"
    ),
    "coord.workers.console.overview": (
        "coord.workers.console.api.overview ROUTES=coord.workers.console.old_routes:OVERVIEW"
    ),
    "coord.workers.console.pipelines": (
        "coord.workers.console.api.pipelines ROUTES=coord.workers.console.old_routes:PIPELINES"
    ),
    "coord.workers.console.queues": (
        "coord.workers.console.api.queues ROUTES=coord.workers.console.old_routes:QUEUES"
    ),
    "coord.workers.console.schedules": (
        "coord.workers.console.api.schedules ROUTES=coord.workers.console.old_routes:SCHEDULES"
    ),
    "coord.workers.console.session": "coord.workers.console.api.session",
    "coord.workers.console.starting": "coord.workers.console.api.enqueue",
    "coord.workers.console.statistics": "coord.workers.console.api.statistics",
    "coord.workers.console.workers": (
        "coord.workers.console.api.workers ROUTES=coord.workers.console.old_routes:WORKERS"
    ),
    "coord.workers.demo.command": "coord.cli.demo.command",
    "coord.workers.demo.index.app": "coord.cli.demo.index.app",
    "coord.workers.demo.index.builder": "coord.cli.demo.index.builder",
    "coord.workers.demo.index.command": "coord.cli.demo.index.command",
    "coord.workers.demo.index.corpus": "coord.cli.demo.index.corpus",
    "coord.workers.demo.index.count": "coord.cli.demo.index.count",
    "coord.workers.demo.index.decoding": "coord.cli.demo.index.decoding",
    "coord.workers.demo.index.director": "coord.cli.demo.index.director",
    "coord.workers.demo.index.display": "coord.cli.demo.index.display",
    "coord.workers.demo.index.files": "coord.cli.demo.index.files",
    "coord.workers.demo.index.full_text": "coord.cli.demo.index.full_text",
    "coord.workers.demo.index.index": (
        "coord.cli.demo.index.full_text Hit=coord.cli.demo.index.search:Hit "
        "search=coord.cli.demo.index.search:search"
    ),
    "coord.workers.demo.index.keys": "coord.cli.demo.index.keys",
    "coord.workers.demo.index.member": "coord.cli.demo.index.member",
    "coord.workers.demo.index.partials": "coord.cli.demo.index.partials",
    "coord.workers.demo.index.pipeline": "coord.cli.demo.index.pipeline",
    "coord.workers.demo.index.processes": "coord.cli.demo.index.processes",
    "coord.workers.demo.index.receiver": "coord.cli.demo.index.receiver",
    "coord.workers.demo.index.search": "coord.cli.demo.index.search",
    "coord.workers.demo.index.summary": "coord.cli.demo.index.summary",
    "coord.workers.demo.index.view": "coord.cli.demo.index.view",
    "coord.workers.demo.index.words": "coord.cli.demo.index.words",
    "coord.workers.demo.search_command": "coord.cli.demo.search_command",
    "coord.workers.demo.texts": "coord.cli.demo.texts",
    "coord.workers.demo.texts_command": "coord.cli.demo.texts_command",
    "coord.workers.gates.blocking": "coord.workers.blocking",
    "coord.workers.gates.errors": "coord.workers.errors",
    "coord.workers.gates.explaining": "coord.workers.gates.evaluation",
    "coord.workers.gates.given": "coord.workers.gates.conditions",
    "coord.workers.gates.history": "coord.workers.gates.chore",
    "coord.workers.gates.keeper": "coord.workers.gates.chore",
    "coord.workers.gates.looking": (
        "coord.workers.gates.evaluation Sight=GateReading look=read_gate"
    ),
    "coord.workers.gates.reading": "coord.workers.gates.evaluation",
    "coord.workers.jobs.cancelling": "coord.workers.jobs.cancellation",
    "coord.workers.jobs.enqueueing": "coord.workers.jobs.enqueue",
    "coord.workers.jobs.finding": "coord.workers.jobs.lookup",
    "coord.workers.jobs.sending": "coord.workers.jobs.role_fallback",
    "coord.workers.jobs.waiting": "coord.workers.jobs.waits",
    "coord.workers.jobs.waking": "coord.workers.jobs.wakeup",
    "coord.workers.limits.deciding": "coord.workers.limits.fifo",
    "coord.workers.limits.reading": "coord.workers.limits.store",
    "coord.workers.limits.revoking": "coord.workers.limits.revoker",
    "coord.workers.living.knowing": "coord.workers.worker_registry",
    "coord.workers.living.roll": "coord.workers.worker_registry",
    "coord.workers.model.bad_arguments": "coord.workers.jobs.job",
    "coord.workers.model.causes": "coord.workers.jobs.job",
    "coord.workers.model.checks": "coord.workers.jobs.checks",
    "coord.workers.model.ending": "coord.workers.jobs.job",
    "coord.workers.model.functions": "coord.workers.jobs.functions",
    "coord.workers.model.ids": "coord.workers.jobs.job",
    "coord.workers.model.job": "coord.workers.jobs.job",
    "coord.workers.model.log_piece": "coord.workers.jobs.logs",
    "coord.workers.model.names": "coord.workers.jobs.names",
    "coord.workers.model.places": "coord.workers.jobs.keys",
    "coord.workers.model.states": (
        "coord.workers.jobs.states Move=coord.workers.jobs.transitions:Move"
    ),
    "coord.workers.monitoring.counting": "coord.workers.monitoring.job_counts",
    "coord.workers.monitoring.serving": "coord.workers.monitoring.server",
    "coord.workers.overview.cluster_facts": "coord.diagnostics.cluster_facts",
    "coord.workers.overview.cluster_findings": "coord.diagnostics.cluster_findings",
    "coord.workers.overview.finding": "coord.diagnostics.finding",
    "coord.workers.overview.looking": (
        "coord.workers.overview.reader look_at_members=read_members look_at_queues=read_queues "
        "look_at_list=coord.diagnostics.members:read_member_list "
        "LIST_TIMEOUT_MS=coord.diagnostics.members:LIST_TIMEOUT_MS "
        "ListsMembers=coord.diagnostics.members:ListsMembers "
        "statuses_of=coord.diagnostics.members:statuses_of"
    ),
    "coord.workers.overview.network_findings": "coord.diagnostics.network_findings",
    "coord.workers.pipelines.blocking": "coord.workers.blocking",
    "coord.workers.pipelines.cancelling": "coord.workers.pipelines.cancellation",
    "coord.workers.pipelines.codec": "coord.workers.pipelines.run",
    "coord.workers.pipelines.errors": "coord.workers.errors",
    "coord.workers.pipelines.explaining": "coord.workers.pipelines.explanation",
    "coord.workers.pipelines.forgetting": "coord.workers.pipelines.cleanup",
    "coord.workers.pipelines.from_app": "coord.workers.app.stages",
    "coord.workers.pipelines.job_ends": "coord.workers.pipelines.stepper",
    "coord.workers.pipelines.job_explaining": "coord.workers.pipelines.job_explanation",
    "coord.workers.pipelines.pages": "coord.workers.pipelines.release",
    "coord.workers.pipelines.places": "coord.workers.pipelines.keys",
    "coord.workers.pipelines.retrying": "coord.workers.pipelines.store",
    "coord.workers.pipelines.spawning": "coord.workers.pipelines.spawns",
    "coord.workers.pipelines.starting": "coord.workers.pipelines.start",
    "coord.workers.pipelines.stepping": "coord.workers.pipelines.stepper",
    "coord.workers.pipelines.view": "coord.workers.pipelines.stepper",
    "coord.workers.port": "coord.workers.interfaces",
    "coord.workers.result_leases": (
        "coord.recipes.parts.expiry ENDINGS_MAX=KEYS_MAX ResultLeases=ExpiryLeases"
    ),
    "coord.workers.running.attempt": "coord.workers.child.attempt",
    "coord.workers.running.backoff": "coord.workers.worker.held_job",
    "coord.workers.running.cancels": "coord.workers.worker.job_requests",
    "coord.workers.running.capture": (
        "coord.workers.child.capture Tail=coord.workers.child_protocol:Tail "
        "sendable=coord.workers.child_protocol:sendable "
        "LOG_BYTES_MAX=coord.workers.child_protocol:LOG_BYTES_MAX "
        "LOG_CHARS_MAX=coord.workers.child_protocol:LOG_BYTES_MAX"
    ),
    "coord.workers.running.channel": "coord.workers.child.channel",
    "coord.workers.running.child": "coord.workers.child.__main__",
    "coord.workers.running.child_process": "coord.workers.worker.child_process Employer=ChildOwner",
    "coord.workers.running.chores": "coord.workers.worker.session",
    "coord.workers.running.claim": "coord.workers.worker.held_job",
    "coord.workers.running.clock_check": "coord.workers.worker.clock_check",
    "coord.workers.running.context": "coord.workers.child.attempt",
    "coord.workers.running.coroutines": "coord.workers.child.sequential",
    "coord.workers.running.crew": (
        "coord.workers.worker.child_pool Crew=ChildPool Foreman=PoolOwner"
    ),
    "coord.workers.running.crew_settings": "coord.workers.worker.settings",
    "coord.workers.running.drawing": "coord.workers.retired.fetcher Drawing=Fetcher",
    "coord.workers.running.echo": "coord.process.echo",
    "coord.workers.running.errors": "coord.workers.errors",
    "coord.workers.running.exception_text": "coord.workers.child.exception_text",
    "coord.workers.running.forks": "coord.workers.child.process",
    "coord.workers.running.functions": (
        "coord.workers.child.attempt load_functions=coord.workers.facade.load:load_app"
    ),
    "coord.workers.running.held_job": "coord.workers.worker.held_job",
    "coord.workers.running.host": "coord.workers.child.concurrent Host=ConcurrentRunner",
    "coord.workers.running.joining": "coord.client.tasks",
    "coord.workers.running.ledger": (
        "coord.workers.worker.committer Ledger=Committer Desk=CommitterOwner"
    ),
    "coord.workers.running.left_jobs": "coord.workers.worker.unrunnable_jobs",
    "coord.workers.running.listener": "coord.workers.child.channel",
    "coord.workers.running.log_feeds": "coord.workers.worker.job_requests",
    "coord.workers.running.memory": "coord.workers.child.process",
    "coord.workers.running.misfits": "coord.workers.worker.unrunnable_jobs Misfits=UnrunnableJobs",
    "coord.workers.running.notice": "coord.workers.worker.shutdown Notice=Shutdown",
    "coord.workers.running.offers": "coord.workers.retired.fetcher",
    "coord.workers.running.pace": "coord.workers.worker.child_pool",
    "coord.workers.running.process_state": "coord.workers.child.process",
    "coord.workers.running.processors": "coord.workers.worker.settings",
    "coord.workers.running.registration": "coord.workers.worker.registration",
    "coord.workers.running.reload": "coord.cli.jobs.reload",
    "coord.workers.running.results": "coord.workers.child.attempt",
    "coord.workers.running.roll": "coord.workers.worker_registry",
    "coord.workers.running.sequence": "coord.workers.child.sequential Sequence=SequentialRunner",
    "coord.workers.running.settings": "coord.workers.worker.settings",
    "coord.workers.running.settling": (
        "coord.workers.worker.committer Settled=coord.workers.worker.held_job:Settled"
    ),
    "coord.workers.running.shares": "coord.workers.retired.fetcher",
    "coord.workers.running.shift": "coord.workers.worker.session Shift=WorkerSession",
    "coord.workers.running.signals": (
        "coord.workers.worker.shutdown give_notice_on_signals=shut_down_on_signals"
    ),
    "coord.workers.running.source": (
        "coord.workers.retired.fetcher Source=QueueFetcher Drawn=Fetched"
    ),
    "coord.workers.running.tally": "coord.workers.worker.telemetry",
    "coord.workers.running.verdict": "coord.workers.worker.held_job",
    "coord.workers.running.verdict_log": "coord.workers.worker.telemetry",
    "coord.workers.running.wire": "coord.workers.child_protocol",
    "coord.workers.running.worker": "coord.workers.worker.worker LUCK=RANDOM",
    "coord.workers.schedules.agenda": "coord.workers.schedules.chore",
    "coord.workers.schedules.asking": "coord.workers.schedules.manual_runs",
    "coord.workers.schedules.author": "coord.process.user",
    "coord.workers.schedules.blocking": "coord.workers.blocking",
    "coord.workers.schedules.cache": "coord.workers.schedules.chore",
    "coord.workers.schedules.calendar": "coord.workers.timetable.calendar",
    "coord.workers.schedules.cancelling": "coord.workers.schedules.chore",
    "coord.workers.schedules.codec": "coord.workers.schedules.schedule",
    "coord.workers.schedules.due": "coord.workers.timetable.times",
    "coord.workers.schedules.editing": "coord.workers.schedules.edits",
    "coord.workers.schedules.errors": "coord.workers.errors",
    "coord.workers.schedules.history": "coord.workers.schedules.edits",
    "coord.workers.schedules.intent": "coord.workers.schedules.checks",
    "coord.workers.schedules.making": "coord.workers.schedules.schedule",
    "coord.workers.schedules.pitfalls": "coord.workers.schedules.checks",
    "coord.workers.schedules.places": "coord.workers.schedules.keys",
    "coord.workers.schedules.reading": "coord.workers.schedules.firing",
    "coord.workers.schedules.seen": "coord.workers.schedules.chore Seen=ScheduleCache",
    "coord.workers.schedules.times": "coord.workers.timetable.times",
    "coord.workers.schedules.values": "coord.workers.schedules.schedule",
    "coord.workers.schedules.zones": "coord.workers.timetable.times",
    "coord.workers.statistics.reading": "coord.workers.statistics.reader",
    "coord.workers.statistics.writing": "coord.workers.statistics.writer",
    "coord.workers.steps.cancel": "coord.workers.jobs.transitions",
    "coord.workers.steps.due": "coord.workers.jobs.transitions",
    "coord.workers.steps.enqueue": "coord.workers.jobs.transitions",
    "coord.workers.steps.hand": (
        "coord.workers.jobs.transitions hand=assign handed=coord.workers.retired.offers:handed "
        "note_of=coord.workers.retired.offers:assignment_key "
        "slot_key=coord.workers.retired.offers:slot_key "
        "NUMBER_BYTES=coord.workers.retired.offers:NUMBER_BYTES"
    ),
    "coord.workers.steps.held": "coord.workers.jobs.transitions",
    "coord.workers.steps.leave": "coord.workers.jobs.transitions",
    "coord.workers.steps.move": "coord.workers.jobs.transitions",
    "coord.workers.steps.waiting": "coord.workers.jobs.transitions",
    "coord.workers.steward.admission": "coord.workers.limits.chore",
    "coord.workers.steward.attention": "coord.workers.limits.chore",
    "coord.workers.steward.due_steps": "coord.workers.steward.due",
    "coord.workers.steward.moving": "coord.workers.steward.chore",
    "coord.workers.steward.news": "coord.workers.steward.chore",
    "coord.workers.steward.parking": "coord.workers.limits.chore",
    "coord.workers.steward.reading": "coord.workers.steward.bulk_reads",
    "coord.workers.steward.together": "coord.recipes.parts.waits together=first_of",
    "coord.workers.store.cancelling": "coord.workers.jobs.cancellation",
    "coord.workers.store.collecting": "coord.workers.jobs.waits",
    "coord.workers.store.enqueueing": "coord.workers.jobs.enqueue",
    "coord.workers.store.finding": "coord.workers.jobs.lookup",
    "coord.workers.store.found": "coord.workers.jobs.lookup",
    "coord.workers.store.holding": "coord.workers.jobs.lookup",
    "coord.workers.store.jobs": "coord.workers.jobs.store",
    "coord.workers.store.listing": "coord.workers.jobs.listing",
    "coord.workers.store.log_following": "coord.workers.jobs.logs",
    "coord.workers.store.many": "coord.workers.jobs.enqueue",
    "coord.workers.store.new": "coord.workers.jobs.new_job",
    "coord.workers.store.new_job": "coord.workers.jobs.new_job",
    "coord.workers.store.purging": "coord.workers.jobs.cancellation",
    "coord.workers.store.queues": "coord.workers.jobs.queues",
    "coord.workers.store.replaying": "coord.workers.jobs.enqueue",
    "coord.workers.store.searching": "coord.workers.jobs.listing",
    "coord.workers.store.shared_waiting": "coord.workers.jobs.waits",
    "coord.workers.store.site": "coord.workers.jobs.site",
    "coord.workers.store.slots": "coord.workers.jobs.site",
    "coord.workers.store.waiting": "coord.workers.jobs.waits",
    "coord.workers.testing.at_hand": "coord.simulation.jobs.harness.samples",
    "coord.workers.testing.at_work": "coord.workers.testing.running_worker",
    "coord.workers.testing.endings": "coord.workers.testing.running_worker",
    "coord.workers.testing.faulty_client": "coord.simulation.jobs.harness.faulty_client",
    "coord.workers.testing.flow_rules": "coord.simulation.jobs.flow_rules",
    "coord.workers.testing.hand_worker": "coord.simulation.jobs.harness.hand_worker",
    "coord.workers.testing.inline_crew": (
        "coord.workers.testing.inline_children InlineCrew=InlineChildPool InlineHost=InlineRunner"
    ),
    "coord.workers.testing.job_keys": "coord.simulation.jobs.job_keys",
    "coord.workers.testing.job_rules": "coord.simulation.jobs.job_rules",
    "coord.workers.testing.job_world": "coord.simulation.jobs.harness.job_world",
    "coord.workers.testing.kit_words": "coord.workers.testing.kit_log",
    "coord.workers.testing.ledger": "coord.simulation.jobs.job_rules Ledger=JobRules",
    "coord.workers.testing.office": "coord.simulation.jobs.harness.steward_term",
    "coord.workers.testing.pipeline_world": "coord.simulation.jobs.harness.pipeline_world",
    "coord.workers.testing.samples": "coord.simulation.jobs.harness.samples",
    "coord.workers.testing.schedule_books": "coord.simulation.jobs.schedule_rules",
    "coord.workers.testing.schedule_world": "coord.simulation.jobs.harness.schedule_world",
    "coord.workers.testing.scheduling": "coord.simulation.jobs.schedule_programs",
    "coord.workers.testing.sim.__main__": "coord.simulation.jobs.__main__",
    "coord.workers.testing.sim.campaign": "coord.simulation.jobs.campaign",
    "coord.workers.testing.sim.cast": "coord.simulation.jobs.workloads",
    "coord.workers.testing.sim.combinations.__main__": (
        "coord.simulation.jobs.combinations.__main__"
    ),
    "coord.workers.testing.sim.combinations.application": (
        "coord.simulation.jobs.combinations.application"
    ),
    "coord.workers.testing.sim.combinations.conditions": (
        "coord.simulation.jobs.combinations.conditions"
    ),
    "coord.workers.testing.sim.combinations.coverage": (
        "coord.simulation.jobs.combinations.coverage"
    ),
    "coord.workers.testing.sim.combinations.features": (
        "coord.simulation.jobs.combinations.features"
    ),
    "coord.workers.testing.sim.combinations.fleet": "coord.simulation.jobs.combinations.fleet",
    "coord.workers.testing.sim.combinations.gate_checks": (
        "coord.simulation.jobs.combinations.gate_checks"
    ),
    "coord.workers.testing.sim.combinations.history": "coord.simulation.jobs.combinations.history",
    "coord.workers.testing.sim.combinations.job_checks": (
        "coord.simulation.jobs.combinations.job_checks"
    ),
    "coord.workers.testing.sim.combinations.limit_checks": (
        "coord.simulation.jobs.combinations.limit_checks"
    ),
    "coord.workers.testing.sim.combinations.links": "coord.simulation.jobs.combinations.links",
    "coord.workers.testing.sim.combinations.liveness": (
        "coord.simulation.jobs.combinations.liveness"
    ),
    "coord.workers.testing.sim.combinations.plan": "coord.simulation.jobs.combinations.plan",
    "coord.workers.testing.sim.combinations.programs": (
        "coord.simulation.jobs.combinations.programs"
    ),
    "coord.workers.testing.sim.combinations.record": "coord.simulation.jobs.combinations.record",
    "coord.workers.testing.sim.combinations.run": "coord.simulation.jobs.combinations.run",
    "coord.workers.testing.sim.enqueuing": "coord.simulation.jobs.producers",
    "coord.workers.testing.sim.fairness": "coord.simulation.jobs.fairness",
    "coord.workers.testing.sim.fairness_rules": "coord.simulation.jobs.fairness_rules",
    "coord.workers.testing.sim.flowing": "coord.simulation.jobs.flows",
    "coord.workers.testing.sim.functions": "coord.simulation.jobs.functions",
    "coord.workers.testing.sim.gating": "coord.simulation.jobs.gates",
    "coord.workers.testing.sim.judging": "coord.simulation.jobs.checks",
    "coord.workers.testing.sim.pipelining": "coord.simulation.jobs.pipelines",
    "coord.workers.testing.sim.play": "coord.simulation.jobs.play",
    "coord.workers.testing.sim.scheduling": "coord.simulation.jobs.schedules",
    "coord.workers.testing.sim.wishing": "coord.simulation.jobs.random_jobs",
    "coord.workers.testing.sim.working": "coord.simulation.jobs.workers",
    "coord.workers.testing.skewed_timer": "coord.simulation.jobs.harness.skewed_timer",
    "coord.workers.testing.slow_client": "coord.simulation.jobs.harness.slow_client",
    "coord.workers.testing.spots": "coord.simulation.jobs.job_keys",
    "coord.workers.testing.steward_term": "coord.simulation.jobs.harness.steward_term",
    "coord.workers.time_limit": "coord.workers.jobs.waits",
    "coord.workers.timer": (
        "coord.recipes.parts.timer until_told=coord.recipes.parts.waits:until_set"
    ),
    "coord.workers.wire.log_tail": "coord.workers.child_protocol",
    "coord.workers.wire.messages": "coord.workers.child_protocol",
    "coord.workers.worker.cancels": "coord.workers.worker.job_requests",
    "coord.workers.worker.echo": "coord.process.echo",
    "coord.workers.worker.gathering": "coord.workers.worker.pending_batches",
    "coord.workers.worker.fetcher": "coord.workers.retired.fetcher",
    "coord.workers.worker.joining": "coord.client.tasks",
    "coord.workers.worker.log_feeds": "coord.workers.worker.job_requests",
    "coord.workers.worker.offers": "coord.workers.retired.offers",
    "coord.workers.worker.processors": "coord.workers.worker.settings",
    "coord.workers.worker.reload": "coord.cli.jobs.reload",
    "coord.workers.worker.spawning": "coord.workers.worker.spawns",
    "coord.workers.worker.tally": "coord.workers.worker.telemetry",
    "coord.workers.worker.verdict": "coord.workers.worker.held_job",
}
"""For each old module name: the new name, then `OLD=NEW` for each renamed object.

NEW is `module:name` for an object that has moved to another module. Deleted folders need no entry.
"""

_FOLDERS = {name.rpartition(".")[0] for name in MOVED}
_LINKED = ("coord.recipes", "coord.transport", "coord.workers")
_NO_LINK = (
    "{} must be a symbolic link, but this copy of the source has none. Clone with "
    "`git clone -c core.symlinks=true`, or run `pip install .` and import coord from another folder"
)


class SameModule:
    """A loader that returns the module with the new name, instead of loading its file again.

    It has no base class, because every program would have to import that.
    """

    def __init__(self, spec: ModuleSpec, names: Sequence[str] = ()) -> None:
        """Prepare; nothing is imported.

        Args:
            spec: of the module with the new name.
            names: the renamed objects, as in `MOVED`.
        """
        self._spec = spec
        self._names = names

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        """Return None, so that `import` creates a module, which exec_module() replaces."""
        return None

    def exec_module(self, module: ModuleType) -> None:
        """Put the module with the new name into `sys.modules`, where `import` looks."""
        sys.modules[module.__name__] = found = importlib.import_module(self._spec.name)
        add_old_names(found.__name__)
        for name in self._names:
            old, _, new = name.partition("=")
            home, _, attribute = new.rpartition(":")
            place = importlib.import_module(home) if home else found
            setattr(found, old, getattr(place, attribute))

    def get_code(self, _: str) -> CodeType | None:
        """Return the code for `python -m`."""
        loader: Any = self._spec.loader
        code: CodeType | None = loader.get_code(self._spec.name)
        return code


class MovedModules:
    """Finds moved modules; last on `sys.meta_path`, so it is only called for missing modules."""

    @staticmethod
    def find_spec(
        fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the import spec for an old name; None if it is not one."""
        if fullname in MOVED:
            from importlib.util import find_spec

            new, *names = MOVED[fullname].split()
            found = find_spec(new)
            assert found is not None, f"{fullname} is not at {new}"
            loader: Any = SameModule(found, names)
            return ModuleSpec(fullname, loader, origin=found.origin)
        if fullname in _LINKED:  # would pass for a deleted folder, and be empty
            raise ImportError(_NO_LINK.format(fullname.replace(".", "/")), name=fullname)
        if fullname in _FOLDERS:
            return ModuleSpec(fullname, None, is_package=True)
        return None


def moved_attribute(package: str, name: str) -> ModuleType:
    """Return a moved module for `package.name`, which needed no import while it was a file there.

    Raises:
        AttributeError: no module had this name.
    """
    if f"{package}.{name}" not in MOVED:
        raise AttributeError(f"module {package!r} has no attribute {name!r}")
    return importlib.import_module(f"{package}.{name}")
