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
    "coord.celery.command": "coord.cli.celery",
    "coord.celery.joint": "coord.celery.batch",
    "coord.celery.patience": "coord.celery.outage_retries",
    "coord.celery.reading": "coord.celery.prefix_reads",
    "coord.celery.wrapping": "coord.celery.patches",
    "coord.certificates.making": "coord.certificates.issuer",
    "coord.certificates.reading": "coord.certificates.certificate",
    "coord.certificates.serving": "coord.certificates.server_context",
    "coord.cli.auth": "coord.cli.security.auth",
    "coord.cli.auth_set_up": "coord.cli.security.auth_set_up",
    "coord.cli.backup": "coord.cli.backups.backup",
    "coord.cli.backup_source": "coord.cli.backups.backup_source",
    "coord.cli.bench": "coord.cli.benchmark.bench",
    "coord.cli.bench_ops": "coord.cli.benchmark.bench_ops",
    "coord.cli.bench_plan": "coord.cli.benchmark.bench_plan",
    "coord.cli.bench_processes": "coord.cli.benchmark.bench_processes",
    "coord.cli.bench_report": "coord.cli.benchmark.bench_report",
    "coord.cli.bench_worker": "coord.cli.benchmark.bench_worker",
    "coord.cli.cert": "coord.cli.security.cert",
    "coord.cli.compact": "coord.cli.keys.compact",
    "coord.cli.console_process": "coord.cli.nodes.console_process",
    "coord.cli.delete": "coord.cli.keys.delete",
    "coord.cli.demo.index.receipts": "coord.cli.demo.index.member",
    "coord.cli.embedded": "coord.cli.backups.embedded",
    "coord.cli.founding": "coord.cli.servers.founding",
    "coord.cli.gateway": "coord.cli.nodes.gateway",
    "coord.cli.gateway_address": "coord.cli.nodes.gateway_address",
    "coord.cli.gateway_process": "coord.cli.nodes.gateway_process",
    "coord.cli.get": "coord.cli.keys.get",
    "coord.cli.health": "coord.cli.nodes.health",
    "coord.cli.jobs.acknowledge": "coord.cli.jobs.health.acknowledge",
    "coord.cli.jobs.activity": "coord.cli.jobs.health.activity",
    "coord.cli.jobs.app_name": "coord.cli.jobs.parts.app_name",
    "coord.cli.jobs.application": "coord.cli.jobs.parts.application",
    "coord.cli.jobs.apply": "coord.cli.jobs.declarations.apply",
    "coord.cli.jobs.apply_source": "coord.cli.jobs.declarations.apply_source",
    "coord.cli.jobs.confirmation": "coord.cli.jobs.parts.confirmation",
    "coord.cli.jobs.confirming": "coord.cli.jobs.parts.confirmation",
    "coord.cli.jobs.data_files": "coord.cli.jobs.parts.data_files",
    "coord.cli.jobs.data_lines": "coord.cli.jobs.parts.data_lines",
    "coord.cli.jobs.declaration_keeper": "coord.cli.jobs.workers.declaration_keeper",
    "coord.cli.jobs.doctor": "coord.cli.jobs.health.doctor",
    "coord.cli.jobs.errors": "coord.cli.jobs.health.errors",
    "coord.cli.jobs.gate": "coord.cli.jobs.queues.gate",
    "coord.cli.jobs.gate_condition": "coord.cli.jobs.queues.gate_condition",
    "coord.cli.jobs.init_process": "coord.cli.jobs.workers.init_process",
    "coord.cli.jobs.job_flags": "coord.cli.jobs.parts.job_flags",
    "coord.cli.jobs.job_options": "coord.cli.jobs.parts.job_options",
    "coord.cli.jobs.job_reasons": "coord.cli.jobs.job_show",
    "coord.cli.jobs.job_store": "coord.cli.jobs.parts.job_store",
    "coord.cli.jobs.known_names": "coord.cli.jobs.parts.known_names",
    "coord.cli.jobs.limit": "coord.cli.jobs.queues.limit",
    "coord.cli.jobs.moments": "coord.cli.moments",
    "coord.cli.jobs.pipeline": "coord.cli.jobs.pipelines.pipeline",
    "coord.cli.jobs.pipeline_following": "coord.cli.jobs.pipelines.pipeline_show",
    "coord.cli.jobs.pipeline_show": "coord.cli.jobs.pipelines.pipeline_show",
    "coord.cli.jobs.pipeline_source": "coord.cli.jobs.parts.pipeline_source",
    "coord.cli.jobs.queue": "coord.cli.jobs.queues.queue",
    "coord.cli.jobs.quota": "coord.cli.jobs.queues.quota",
    "coord.cli.jobs.redraw": "coord.cli.jobs.parts.redraw",
    "coord.cli.jobs.redrawing": "coord.cli.jobs.parts.redraw",
    "coord.cli.jobs.relay_process": "coord.cli.jobs.workers.relay_process",
    "coord.cli.jobs.reload": "coord.cli.jobs.workers.reload",
    "coord.cli.jobs.removed_options": "coord.cli.jobs.parts.removed_options",
    "coord.cli.jobs.run_params": "coord.cli.jobs.parts.run_params",
    "coord.cli.jobs.schedule": "coord.cli.jobs.schedules.schedule",
    "coord.cli.jobs.schedule_acts": "coord.cli.jobs.schedules.schedule_acts",
    "coord.cli.jobs.schedule_day": "coord.cli.jobs.schedules.schedule_day",
    "coord.cli.jobs.schedule_options": "coord.cli.jobs.schedules.schedule_options",
    "coord.cli.jobs.schedule_runs": "coord.cli.jobs.schedules.schedule_runs",
    "coord.cli.jobs.schedule_set": "coord.cli.jobs.schedules.schedule_set",
    "coord.cli.jobs.schedule_sheets": "coord.cli.jobs.schedules.schedule_sheets",
    "coord.cli.jobs.schedule_store": "coord.cli.jobs.parts.schedule_store",
    "coord.cli.jobs.schedule_undo": "coord.cli.jobs.schedules.schedule_undo",
    "coord.cli.jobs.skipped_undos": "coord.cli.jobs.parts.skipped_undos",
    "coord.cli.jobs.store_declarations": "coord.cli.jobs.workers.store_declarations",
    "coord.cli.jobs.subscription": "coord.cli.jobs.declarations.subscription",
    "coord.cli.jobs.top": "coord.cli.jobs.health.top",
    "coord.cli.jobs.until_empty": "coord.cli.jobs.workers.until_empty",
    "coord.cli.jobs.worker": "coord.cli.jobs.workers.worker",
    "coord.cli.jobs.worker_start": "coord.cli.jobs.workers.worker_start",
    "coord.cli.jobs.yaml_text": "coord.cli.jobs.parts.yaml_text",
    "coord.cli.lease": "coord.cli.keys.lease",
    "coord.cli.machine_options": "coord.cli.servers.machine_options",
    "coord.cli.member": "coord.cli.members.member",
    "coord.cli.member_access": "coord.cli.nodes.member_access",
    "coord.cli.named_tokens": "coord.cli.security.named_tokens",
    "coord.cli.near_names": "coord.cli.security.near_names",
    "coord.cli.new_password": "coord.cli.security.new_password",
    "coord.cli.node_options": "coord.cli.nodes.node_options",
    "coord.cli.other_names": "coord.cli.etcdctl_aliases",
    "coord.cli.own_store": "coord.cli.embedded_warning",
    "coord.cli.page_certificate": "coord.cli.security.page_certificate",
    "coord.cli.parent_death": "coord.process.parent_death",
    "coord.cli.ports": "coord.cli.nodes.up",
    "coord.cli.processes": "coord.cli.nodes.processes",
    "coord.cli.put": "coord.cli.keys.put",
    "coord.cli.ready_file": "coord.cli.nodes.ready_file",
    "coord.cli.ready_made_roles": "coord.cli.security.ready_made_roles",
    "coord.cli.recipes.queue_gating": "coord.cli.recipes.gate_commands",
    "coord.cli.recipes.queue_taking": "coord.cli.recipes.queue_consumer",
    "coord.cli.recipes.rest": "coord.cli.recipes.queue_items",
    "coord.cli.recipes.running": "coord.cli.recipes.command_runner",
    "coord.cli.role": "coord.cli.security.role",
    "coord.cli.serve": "coord.cli.nodes.serve",
    "coord.cli.server": "coord.cli.servers.server",
    "coord.cli.server_connection": "coord.cli.servers.server_connection",
    "coord.cli.snapshot": "coord.cli.backups.snapshot",
    "coord.cli.snapshot_file": "coord.cli.backups.snapshot_file",
    "coord.cli.snapshot_folder": "coord.cli.backups.snapshot_folder",
    "coord.cli.status": "coord.cli.nodes.status",
    "coord.cli.text_files": "coord.process.text_files",
    "coord.cli.transfer_leader": "coord.cli.nodes.transfer_leader",
    "coord.cli.txn": "coord.cli.keys.txn",
    "coord.cli.txn_text": "coord.cli.keys.txn_text",
    "coord.cli.up": "coord.cli.nodes.up",
    "coord.cli.user": "coord.cli.security.user",
    "coord.cli.watch": "coord.cli.keys.watch",
    "coord.client.answers": "coord.client.sans_io.answers",
    "coord.client.authenticator": "coord.client.sans_io.authenticator",
    "coord.client.backoff": "coord.client.sans_io.backoff",
    "coord.client.callbacks": "coord.client.concurrency.callbacks",
    "coord.client.claims": "coord.client.sans_io.claims",
    "coord.client.clusters": "coord.doctor.clusters",
    "coord.client.connecting": "coord.client.factory",
    "coord.client.connection": "coord.client.config.connection",
    "coord.client.core": "coord.client.sans_io.core",
    "coord.client.credentials": "coord.client.config.credentials",
    "coord.client.embedded": "coord.client.config.embedded",
    "coord.client.event_loop": "coord.client.concurrency.event_loop",
    "coord.client.greenlets": "coord.client.concurrency.greenlets",
    "coord.client.leases": "coord.client.sans_io.leases",
    "coord.client.links": "coord.doctor.links",
    "coord.client.log_ins": "coord.client.sans_io.authenticator",
    "coord.client.loop_caller": "coord.client.concurrency.loop_caller",
    "coord.client.outlasting": "coord.client.concurrency.shield",
    "coord.client.pacing": "coord.client.sans_io.backoff",
    "coord.client.packets": "coord.client.sans_io.packets",
    "coord.client.portal": "coord.client.concurrency.portal",
    "coord.client.process": "coord.process.forks",
    "coord.client.pump": "coord.client.driver Pump=Driver",
    "coord.client.racing": "coord.client.concurrency.tasks",
    "coord.client.reads": "coord.client.sans_io.reads",
    "coord.client.routes": "coord.client.sans_io.routes",
    "coord.client.settings": "coord.client.config.settings",
    "coord.client.shield": "coord.client.concurrency.shield",
    "coord.client.spare_loop": "coord.client.concurrency.spare_loop",
    "coord.client.tasks": "coord.client.concurrency.tasks",
    "coord.client.url": "coord.client.config.url",
    "coord.client.watches": "coord.client.sans_io.watches",
    "coord.client.write_queue": "coord.client.sans_io.write_queue",
    "coord.client.writes": "coord.client.sans_io.writes",
    "coord.clock": "coord.process.clock",
    "coord.codec": "coord.protocol.codec",
    "coord.diagnostics.finding": "coord.doctor.finding",
    "coord.directory_sync": "coord.process.directory_sync",
    "coord.frames": "coord.protocol.frames",
    "coord.gateway.auth": "coord.gateway.rpc.auth",
    "coord.gateway.budget": "coord.gateway.caller",
    "coord.gateway.cluster": "coord.gateway.rpc.cluster",
    "coord.gateway.deadlines": "coord.gateway.wire.deadlines",
    "coord.gateway.election": "coord.gateway.rpc.election",
    "coord.gateway.events": "coord.gateway.rpc.events",
    "coord.gateway.exchange": "coord.gateway.wire.exchange",
    "coord.gateway.header_decoder": "coord.gateway.wire.header_decoder",
    "coord.gateway.health": "coord.gateway.rpc.health",
    "coord.gateway.http1_exchange": "coord.gateway.wire.http1_exchange",
    "coord.gateway.http2": "coord.gateway.wire.http2",
    "coord.gateway.http2_exchange": "coord.gateway.wire.http2_exchange",
    "coord.gateway.json_messages": "coord.gateway.wire.json_messages",
    "coord.gateway.kv": "coord.gateway.rpc.kv",
    "coord.gateway.lease": "coord.gateway.rpc.lease",
    "coord.gateway.line": "coord.gateway.rpc.line",
    "coord.gateway.lock": "coord.gateway.rpc.lock",
    "coord.gateway.maintenance": "coord.gateway.rpc.maintenance",
    "coord.gateway.one_port": "coord.gateway.wire.one_port",
    "coord.gateway.outbox": "coord.gateway.rpc.watch",
    "coord.gateway.own_address": "coord.gateway.rpc.cluster",
    "coord.gateway.ranges": "coord.gateway.rpc.kv",
    "coord.gateway.services": "coord.gateway.rpc.services",
    "coord.gateway.snapshot_pages": "coord.gateway.rpc.snapshot_pages",
    "coord.gateway.txn": "coord.gateway.rpc.txn",
    "coord.gateway.watch": "coord.gateway.rpc.watch",
    "coord.gateway.websocket": "coord.gateway.wire.websocket",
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
    "coord.node.clients.answering": "coord.node.clients.read_server",
    "coord.node.clients.audit": "coord.node.clients.proposer",
    "coord.node.clients.hashing": "coord.node.clients.hasher",
    "coord.node.clients.proposing": "coord.node.clients.proposer",
    "coord.node.clients.screening": "coord.node.clients.write_authorizer",
    "coord.node.cluster_time": "coord.node.log.cluster_time",
    "coord.node.consensus": "coord.node.log.consensus",
    "coord.node.data_folder.restoring": "coord.node.data_folder.restore",
    "coord.node.data_folder.starting": "coord.node.data_folder.startup",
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
    "coord.node.membership.arrival": "coord.node.membership.bootstrap",
    "coord.node.membership.callers": "coord.node.membership.non_members",
    "coord.node.membership.duties": "coord.node.membership.health_policy",
    "coord.node.membership.troubles": "coord.node.membership.degradation",
    "coord.node.membership.turns": "coord.node.membership.loop_latency",
    "coord.node.membership.vitals": "coord.node.membership.host_stats",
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
    "coord.node.server.ending": "coord.node.server.exit_notice",
    "coord.node.silence": "coord.node.membership.silence",
    "coord.node.starting": "coord.node.data_folder.startup",
    "coord.node.state.applying": "coord.node.state.applier",
    "coord.node.state.chores": "coord.node.state.maintenance",
    "coord.node.state.packing": "coord.node.state.packing_pace",
    "coord.node.state.saving": "coord.node.state.snapshotter",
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
    "coord.process.foreign_names": "coord.process.private_apis",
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
    "coord.recipes.commands.rest": "coord.cli.recipes.queue_items",
    "coord.recipes.commands.running": "coord.cli.recipes.command_runner",
    "coord.recipes.commands.service": "coord.cli.recipes.service",
    "coord.recipes.conditions": (
        "coord.recipes.gates.conditions DEPTH_MAX=coord.recipes.gates.condition_tree:DEPTH_MAX"
    ),
    "coord.recipes.decoding": "coord.recipes.parts.decoding",
    "coord.recipes.expiry": "coord.recipes.parts.expiry",
    "coord.recipes.face": "coord.recipes.blocking_proxy",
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
    "coord.recipes.parts.duty": "coord.recipes.parts.background_loop",
    "coord.recipes.parts.waiting": "coord.recipes.parts.waits",
    "coord.recipes.port": "coord.recipes.parts.interfaces",
    "coord.recipes.signal_gate": "coord.recipes.gates.signal_gate",
    "coord.recipes.timer": "coord.recipes.parts.timer",
    "coord.recipes.waiting": "coord.recipes.parts.waits",
    "coord.requests": "coord.protocol.requests",
    "coord.store.archive": "coord.store.mvcc.archive",
    "coord.store.blocks": "coord.store.snapshots.blocks",
    "coord.store.blockstream": "coord.store.snapshots.blockstream",
    "coord.store.by_number": "coord.store.mvcc.by_number",
    "coord.store.changes_by_key": "coord.store.mvcc.changes_by_key",
    "coord.store.checks": "coord.store.operations.checks",
    "coord.store.claims": "coord.store.operations.claims",
    "coord.store.columns": "coord.store.operations.columns",
    "coord.store.compares": "coord.store.operations.compares",
    "coord.store.content": "coord.store.operations.content",
    "coord.store.conversion": "coord.store.loading.conversion",
    "coord.store.edits": "coord.store.operations.edits",
    "coord.store.folders": "coord.store.operations.folders",
    "coord.store.history": "coord.store.mvcc.history",
    "coord.store.incremental": "coord.store.snapshots.incremental",
    "coord.store.keyspace": "coord.store.mvcc.keyspace",
    "coord.store.lease_keys": "coord.store.mvcc.lease_keys",
    "coord.store.leases": "coord.store.mvcc.leases",
    "coord.store.ledger": "coord.store.snapshots.ledger",
    "coord.store.machine": "coord.store.state_machine",
    "coord.store.once": "coord.store.dedup",
    "coord.store.overlap": "coord.store.operations.overlap",
    "coord.store.packer": "coord.store.mvcc.packer",
    "coord.store.packing": "coord.store.mvcc.packer",
    "coord.store.plain": "coord.store.operations.plain",
    "coord.store.range_size": "coord.store.operations.range_size",
    "coord.store.ranges": "coord.store.operations.ranges",
    "coord.store.reads": "coord.store.operations.reads",
    "coord.store.removals": "coord.store.mvcc.removals",
    "coord.store.replay": "coord.store.loading.replay",
    "coord.store.restart": "coord.store.snapshots.restart",
    "coord.store.restore": "coord.store.loading.restore",
    "coord.store.salvage": "coord.store.snapshots.salvage",
    "coord.store.snapshot": "coord.store.snapshots.snapshot",
    "coord.store.txn": "coord.store.operations.txn",
    "coord.text_files": "coord.process.text_files",
    "coord.transport.lookup": "coord.transport.zmtp_outgoing",
    "coord.transport.memory_weather": "coord.transport.memory_faults",
    "coord.transport.tls_faults": "coord.transport.tls_errors",
    "coord.transport.zmtp_door": "coord.transport.zmtp_listener Door=Listener",
    "coord.wal.port": "coord.wal.interfaces",
    "coord.wal.reading": "coord.wal.reader",
    "coord.wal.shelf": "coord.wal.snapshot_files SnapshotShelf=SnapshotFiles",
    "coord.workers.app.awaiting": "coord.workers.functions.context",
    "coord.workers.app.batch_function": "coord.workers.functions.batch_function",
    "coord.workers.app.batching": "coord.workers.functions.batch_function",
    "coord.workers.app.builder": "coord.workers.functions.pipeline_builder",
    "coord.workers.app.building": "coord.workers.functions.call",
    "coord.workers.app.call": "coord.workers.functions.call",
    "coord.workers.app.collecting": "coord.workers.functions.handle",
    "coord.workers.app.context": "coord.workers.functions.context",
    "coord.workers.app.control": "coord.workers.functions.context",
    "coord.workers.app.declaring": "coord.workers.app.registry",
    "coord.workers.app.function": "coord.workers.functions.function",
    "coord.workers.app.habits": "coord.workers.functions.migration_hints",
    "coord.workers.app.handle": "coord.workers.functions.handle",
    "coord.workers.app.hooks": "coord.workers.functions.hooks",
    "coord.workers.app.job_function": (
        "coord.workers.functions.function Declaring=coord.workers.app.registry:JobDecorator"
    ),
    "coord.workers.app.job_log": "coord.workers.functions.job_log",
    "coord.workers.app.job_progress": "coord.workers.functions.job_progress",
    "coord.workers.app.job_type": "coord.workers.functions.function",
    "coord.workers.app.json_form": "coord.workers.functions.json_form",
    "coord.workers.app.log_fields": "coord.workers.functions.log_fields",
    "coord.workers.app.namesakes": "coord.workers.functions.name_conflicts",
    "coord.workers.app.options": (
        "coord.workers.jobs.calls.options "
        "OptionChanges=coord.workers.jobs.calls.option_types:OptionChanges"
    ),
    "coord.workers.app.parameters": "coord.workers.functions.runnable",
    "coord.workers.app.plain": "coord.workers.functions.plain",
    "coord.workers.app.plumbing": "coord.workers.functions.hidden_methods",
    "coord.workers.app.publications": "coord.workers.functions.publications",
    "coord.workers.app.results": "coord.workers.functions.handle",
    "coord.workers.app.running": "coord.workers.functions.runnable",
    "coord.workers.app.signature": "coord.workers.functions.arguments",
    "coord.workers.app.stages": "coord.workers.functions.stages",
    "coord.workers.app.templates": "coord.workers.jobs.fields.templates",
    "coord.workers.child.context": "coord.workers.child.attempt",
    "coord.workers.child.forks": "coord.workers.child.process",
    "coord.workers.child.loop_probe": "coord.workers.child.concurrent",
    "coord.workers.child.memory": "coord.workers.child.process",
    "coord.workers.child.process_state": "coord.workers.child.process",
    "coord.workers.commands.application": "coord.cli.jobs.parts.application",
    "coord.workers.commands.bars": "coord.cli.jobs.bars",
    "coord.workers.commands.confirming": "coord.cli.jobs.parts.confirmation",
    "coord.workers.commands.crowd": "coord.workers.jobs.concurrently",
    "coord.workers.commands.data_files": "coord.cli.jobs.parts.data_files",
    "coord.workers.commands.doctor": "coord.cli.jobs.health.doctor",
    "coord.workers.commands.gate": "coord.cli.jobs.queues.gate",
    "coord.workers.commands.gate_condition": "coord.cli.jobs.queues.gate_condition",
    "coord.workers.commands.gate_text": "coord.workers.formatting.gate_text",
    "coord.workers.commands.init_process": "coord.cli.jobs.workers.init_process",
    "coord.workers.commands.job": "coord.cli.jobs.job",
    "coord.workers.commands.job_logs": "coord.cli.jobs.job_logs",
    "coord.workers.commands.job_options": "coord.cli.jobs.parts.job_options",
    "coord.workers.commands.job_reasons": "coord.cli.jobs.job_show",
    "coord.workers.commands.job_store": "coord.cli.jobs.parts.job_store",
    "coord.workers.commands.job_submit": "coord.cli.jobs.job_submit",
    "coord.workers.commands.job_text": "coord.workers.formatting.job_text",
    "coord.workers.commands.job_wait": "coord.cli.jobs.job_wait",
    "coord.workers.commands.known_names": "coord.cli.jobs.parts.known_names",
    "coord.workers.commands.limit": "coord.cli.jobs.queues.limit",
    "coord.workers.commands.moments": "coord.cli.moments",
    "coord.workers.commands.pipeline": "coord.cli.jobs.pipelines.pipeline",
    "coord.workers.commands.pipeline_following": "coord.cli.jobs.pipelines.pipeline_show",
    "coord.workers.commands.pipeline_source": "coord.cli.jobs.parts.pipeline_source",
    "coord.workers.commands.pipeline_text": "coord.workers.formatting.pipeline_text",
    "coord.workers.commands.plain": "coord.workers.functions.json_form plain=as_json",
    "coord.workers.commands.queue": "coord.cli.jobs.queues.queue",
    "coord.workers.commands.redrawing": "coord.cli.jobs.parts.redraw",
    "coord.workers.commands.schedule": "coord.cli.jobs.schedules.schedule",
    "coord.workers.commands.schedule_acts": (
        "coord.cli.jobs.schedules.schedule_acts run=coord.cli.jobs.schedules.schedule_runs:run "
        "undo=coord.cli.jobs.schedules.schedule_undo:undo "
        "backfill=coord.cli.jobs.schedules.schedule_runs:backfill "
        "ASK_FROM=coord.cli.jobs.schedules.schedule_runs:ASK_FROM"
    ),
    "coord.workers.commands.schedule_options": "coord.cli.jobs.schedules.schedule_options",
    "coord.workers.commands.schedule_set": "coord.cli.jobs.schedules.schedule_set",
    "coord.workers.commands.schedule_store": "coord.cli.jobs.parts.schedule_store",
    "coord.workers.commands.schedule_text": "coord.workers.formatting.schedule_text",
    "coord.workers.commands.top": "coord.cli.jobs.health.top",
    "coord.workers.commands.who": "coord.workers.formatting.schedule_text",
    "coord.workers.commands.worker": "coord.cli.jobs.workers.worker",
    "coord.workers.commands.worker_log": "coord.workers.worker.telemetry",
    "coord.workers.commands.worker_start": "coord.cli.jobs.workers.worker_start",
    "coord.workers.commands.yaml_text": "coord.cli.jobs.parts.yaml_text",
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
        "coord.workers.console.api.jobs ROUTES=coord.workers.console.old_routes:JOBS "
        "LINE_CHARS=coord.workers.formatting.job_rows:LINE_CHARS"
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
    "coord.workers.console.redaction": "coord.workers.formatting.redaction",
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
    "coord.workers.facade.app": "coord.workers.app.app",
    "coord.workers.facade.builds": "coord.workers.app.builds",
    "coord.workers.facade.empty": "coord.workers.app.empty",
    "coord.workers.flows.redo": "coord.workers.flows.store",
    "coord.workers.gates.blocking": "coord.workers.blocking",
    "coord.workers.gates.errors": "coord.workers.errors",
    "coord.workers.gates.explaining": "coord.workers.gates.explanation",
    "coord.workers.gates.gate_windows": "coord.workers.gates.evaluation",
    "coord.workers.gates.given": "coord.workers.gates.conditions",
    "coord.workers.gates.history": "coord.workers.gates.chore",
    "coord.workers.gates.keeper": "coord.workers.gates.chore",
    "coord.workers.gates.looking": (
        "coord.workers.gates.evaluation Sight=GateReading look=read_gate"
    ),
    "coord.workers.gates.reading": "coord.workers.gates.evaluation",
    "coord.workers.interfaces": "coord.workers.jobs.interfaces",
    "coord.workers.jobs.attempts": "coord.workers.jobs.lifecycle.attempts",
    "coord.workers.jobs.bad_arguments": "coord.workers.jobs.fields.bad_arguments",
    "coord.workers.jobs.bulk_transitions": "coord.workers.jobs.lifecycle.bulk_transitions",
    "coord.workers.jobs.business_keys": "coord.workers.jobs.queries.business_keys",
    "coord.workers.jobs.cancellation": "coord.workers.jobs.operations.cancellation",
    "coord.workers.jobs.cancelling": "coord.workers.jobs.operations.cancellation",
    "coord.workers.jobs.checks": "coord.workers.jobs.calls.checks",
    "coord.workers.jobs.debounce": "coord.workers.jobs.operations.debounce",
    "coord.workers.jobs.direct_admission": "coord.workers.jobs.admission.direct_admission",
    "coord.workers.jobs.durable": "coord.workers.jobs.lifecycle.durable",
    "coord.workers.jobs.encoded": "coord.workers.jobs.fields.encoded",
    "coord.workers.jobs.enqueue": "coord.workers.jobs.operations.enqueue",
    "coord.workers.jobs.enqueueing": (
        "coord.workers.jobs.operations.enqueue replay=coord.workers.recovery.retry:replay"
    ),
    "coord.workers.jobs.error_groups": "coord.workers.jobs.queries.error_groups",
    "coord.workers.jobs.error_kinds": "coord.workers.jobs.lifecycle.error_kinds",
    "coord.workers.jobs.events": "coord.workers.jobs.lifecycle.events",
    "coord.workers.jobs.filling": "coord.workers.jobs.operations.filling",
    "coord.workers.jobs.finding": "coord.workers.jobs.queries.lookup",
    "coord.workers.jobs.format_level": "coord.workers.jobs.fleet.format_level",
    "coord.workers.jobs.functions": "coord.workers.jobs.fleet.functions",
    "coord.workers.jobs.headers": "coord.workers.jobs.fields.headers",
    "coord.workers.jobs.holds": "coord.workers.jobs.fleet.holds",
    "coord.workers.jobs.intervals": "coord.workers.timetable.intervals",
    "coord.workers.jobs.isolation": "coord.workers.jobs.calls.isolation",
    "coord.workers.jobs.limit_names": "coord.workers.jobs.fields.limit_names",
    "coord.workers.jobs.limit_units": "coord.workers.jobs.admission.limit_units",
    "coord.workers.jobs.listing": "coord.workers.jobs.queries.listing",
    "coord.workers.jobs.lookup": "coord.workers.jobs.queries.lookup",
    "coord.workers.jobs.losses": "coord.workers.worker.claiming.losses",
    "coord.workers.jobs.moves": "coord.workers.jobs.operations.moves",
    "coord.workers.jobs.names": "coord.workers.jobs.fields.names",
    "coord.workers.jobs.new_job": "coord.workers.jobs.calls.new_job",
    "coord.workers.jobs.newest": "coord.workers.jobs.queries.newest",
    "coord.workers.jobs.option_types": "coord.workers.jobs.calls.option_types",
    "coord.workers.jobs.options": "coord.workers.jobs.calls.options",
    "coord.workers.jobs.order": "coord.workers.jobs.calls.order",
    "coord.workers.jobs.published": "coord.workers.functions.publications",
    "coord.workers.jobs.purge": "coord.workers.jobs.operations.purge",
    "coord.workers.jobs.queue_patterns": "coord.workers.jobs.queries.queue_patterns",
    "coord.workers.jobs.queues": "coord.workers.jobs.queries.queues",
    "coord.workers.jobs.quota_guard": "coord.workers.jobs.admission.quota_guard",
    "coord.workers.jobs.quota_usage": "coord.workers.jobs.admission.quota_usage",
    "coord.workers.jobs.receipts": "coord.workers.jobs.operations.receipts",
    "coord.workers.jobs.relative_time": "coord.workers.timetable.relative_time",
    "coord.workers.jobs.search": "coord.workers.jobs.queries.search",
    "coord.workers.jobs.secret_patterns": "coord.workers.jobs.fields.secret_patterns",
    "coord.workers.jobs.sending": "coord.workers.jobs.role_fallback",
    "coord.workers.jobs.signals": "coord.workers.jobs.operations.signals",
    "coord.workers.jobs.spawns": "coord.workers.jobs.operations.spawns",
    "coord.workers.jobs.stored_fields": "coord.workers.jobs.fields.stored_fields",
    "coord.workers.jobs.templates": "coord.workers.jobs.fields.templates",
    "coord.workers.jobs.tracebacks": "coord.workers.jobs.fields.tracebacks",
    "coord.workers.jobs.transitions": "coord.workers.jobs.lifecycle.transitions",
    "coord.workers.jobs.undos": "coord.workers.jobs.queries.undos",
    "coord.workers.jobs.unknown_fields": "coord.workers.jobs.fields.unknown_fields",
    "coord.workers.jobs.waiting": "coord.workers.jobs.queries.waits",
    "coord.workers.jobs.waits": "coord.workers.jobs.queries.waits",
    "coord.workers.jobs.wakeup": "coord.workers.jobs.operations.wakeup",
    "coord.workers.jobs.waking": "coord.workers.jobs.operations.wakeup",
    "coord.workers.jobs.zones": "coord.workers.jobs.fields.zones",
    "coord.workers.limits.deciding": "coord.workers.limits.fifo",
    "coord.workers.limits.reading": "coord.workers.limits.store",
    "coord.workers.limits.revoking": "coord.workers.limits.revoker",
    "coord.workers.living.knowing": "coord.workers.worker_registry",
    "coord.workers.living.roll": "coord.workers.worker_registry",
    "coord.workers.model.bad_arguments": "coord.workers.jobs.job",
    "coord.workers.model.causes": "coord.workers.jobs.job",
    "coord.workers.model.checks": "coord.workers.jobs.calls.checks",
    "coord.workers.model.ending": "coord.workers.jobs.job",
    "coord.workers.model.functions": "coord.workers.jobs.fleet.functions",
    "coord.workers.model.ids": "coord.workers.jobs.job",
    "coord.workers.model.job": "coord.workers.jobs.job",
    "coord.workers.model.log_piece": "coord.workers.jobs.logs",
    "coord.workers.model.names": "coord.workers.jobs.fields.names",
    "coord.workers.model.places": "coord.workers.jobs.keys",
    "coord.workers.model.states": (
        "coord.workers.jobs.states Move=coord.workers.jobs.lifecycle.transitions:PendingTxn"
    ),
    "coord.workers.monitoring.counting": "coord.workers.monitoring.job_counts",
    "coord.workers.monitoring.serving": "coord.workers.monitoring.server",
    "coord.workers.overview.cluster_facts": "coord.doctor.cluster_facts",
    "coord.workers.overview.cluster_findings": "coord.doctor.cluster_findings",
    "coord.workers.overview.facts": "coord.workers.doctor.facts",
    "coord.workers.overview.finding": "coord.doctor.finding",
    "coord.workers.overview.findings": "coord.workers.doctor.findings",
    "coord.workers.overview.gate_findings": "coord.workers.doctor.findings",
    "coord.workers.overview.looking": (
        "coord.workers.overview.reader look_at_members=read_members look_at_queues=read_queues "
        "look_at_list=coord.doctor.members:read_member_list "
        "LIST_TIMEOUT_MS=coord.doctor.members:LIST_TIMEOUT_MS "
        "ListsMembers=coord.doctor.members:ListsMembers "
        "statuses_of=coord.doctor.members:statuses_of"
    ),
    "coord.workers.overview.network_findings": "coord.doctor.network_findings",
    "coord.workers.overview.problems": "coord.workers.doctor.problems",
    "coord.workers.overview.report": "coord.workers.doctor.report",
    "coord.workers.overview.unrun": "coord.workers.overview.unrunnable",
    "coord.workers.pipelines.blocking": "coord.workers.blocking",
    "coord.workers.pipelines.cancelling": "coord.workers.pipelines.cancellation",
    "coord.workers.pipelines.codec": "coord.workers.pipelines.run",
    "coord.workers.pipelines.errors": "coord.workers.errors",
    "coord.workers.pipelines.explaining": "coord.workers.pipelines.explanation",
    "coord.workers.pipelines.forgetting": "coord.workers.pipelines.cleanup",
    "coord.workers.pipelines.from_app": "coord.workers.functions.stages",
    "coord.workers.pipelines.job_ends": "coord.workers.pipelines.stepper",
    "coord.workers.pipelines.job_explaining": "coord.workers.pipelines.job_explanation",
    "coord.workers.pipelines.pages": "coord.workers.pipelines.release",
    "coord.workers.pipelines.places": "coord.workers.pipelines.keys",
    "coord.workers.pipelines.retrying": "coord.workers.pipelines.store",
    "coord.workers.pipelines.spawning": "coord.workers.pipelines.spawns",
    "coord.workers.pipelines.starting": "coord.workers.pipelines.start",
    "coord.workers.pipelines.stepping": "coord.workers.pipelines.stepper",
    "coord.workers.pipelines.unique_keys": "coord.workers.pipelines.repair",
    "coord.workers.pipelines.view": "coord.workers.pipelines.stepper",
    "coord.workers.port": "coord.workers.jobs.interfaces",
    "coord.workers.quotas.store": "coord.workers.limits.quotas.store",
    "coord.workers.result_leases": (
        "coord.recipes.parts.expiry ENDINGS_MAX=KEYS_MAX ResultLeases=ExpiryLeases"
    ),
    "coord.workers.running.attempt": "coord.workers.child.attempt",
    "coord.workers.running.backoff": "coord.workers.worker.held_job",
    "coord.workers.running.cancels": "coord.workers.worker.running.job_requests",
    "coord.workers.running.capture": (
        "coord.workers.child.capture Tail=coord.workers.child_protocol:Tail "
        "sendable=coord.workers.child_protocol:sendable "
        "LOG_BYTES_MAX=coord.workers.child_protocol:LOG_BYTES_MAX "
        "LOG_CHARS_MAX=coord.workers.child_protocol:LOG_BYTES_MAX"
    ),
    "coord.workers.running.channel": "coord.workers.child.channel",
    "coord.workers.running.child": "coord.workers.child.__main__",
    "coord.workers.running.child_process": (
        "coord.workers.worker.children.child_process Employer=ChildOwner"
    ),
    "coord.workers.running.chores": "coord.workers.worker.session",
    "coord.workers.running.claim": "coord.workers.worker.held_job",
    "coord.workers.running.clock_check": "coord.workers.worker.membership.clock_check",
    "coord.workers.running.context": "coord.workers.child.attempt",
    "coord.workers.running.coroutines": "coord.workers.child.sequential",
    "coord.workers.running.crew": (
        "coord.workers.worker.children.child_pool Crew=ChildPool Foreman=PoolOwner"
    ),
    "coord.workers.running.crew_settings": "coord.workers.worker.settings",
    "coord.workers.running.drawing": "coord.workers.retired.fetcher Drawing=Fetcher",
    "coord.workers.running.echo": "coord.process.echo",
    "coord.workers.running.errors": "coord.workers.errors",
    "coord.workers.running.exception_text": "coord.workers.child.exception_text",
    "coord.workers.running.forks": "coord.workers.child.process",
    "coord.workers.running.functions": (
        "coord.workers.child.attempt load_functions=coord.workers.app.load:load_app"
    ),
    "coord.workers.running.held_job": "coord.workers.worker.held_job",
    "coord.workers.running.host": "coord.workers.child.concurrent Host=ConcurrentRunner",
    "coord.workers.running.joining": "coord.client.concurrency.tasks",
    "coord.workers.running.ledger": (
        "coord.workers.worker.committing.committer Ledger=Committer Desk=CommitterOwner"
    ),
    "coord.workers.running.left_jobs": "coord.workers.worker.claiming.unrunnable_jobs",
    "coord.workers.running.listener": "coord.workers.child.channel",
    "coord.workers.running.log_feeds": "coord.workers.worker.running.job_requests",
    "coord.workers.running.memory": "coord.workers.child.process",
    "coord.workers.running.misfits": (
        "coord.workers.worker.claiming.unrunnable_jobs Misfits=UnrunnableJobs"
    ),
    "coord.workers.running.notice": "coord.workers.worker.shutdown Notice=Shutdown",
    "coord.workers.running.offers": "coord.workers.retired.fetcher",
    "coord.workers.running.pace": "coord.workers.worker.children.child_pool",
    "coord.workers.running.process_state": "coord.workers.child.process",
    "coord.workers.running.processors": "coord.workers.worker.settings",
    "coord.workers.running.registration": "coord.workers.worker.membership.registration",
    "coord.workers.running.reload": "coord.cli.jobs.workers.reload",
    "coord.workers.running.results": "coord.workers.child.attempt",
    "coord.workers.running.roll": "coord.workers.worker_registry",
    "coord.workers.running.sequence": "coord.workers.child.sequential Sequence=SequentialRunner",
    "coord.workers.running.settings": "coord.workers.worker.settings",
    "coord.workers.running.settling": (
        "coord.workers.worker.committing.committer Settled=coord.workers.worker.held_job:Settled"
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
    "coord.workers.schedules.abandoned_actions": (
        "coord.workers.schedules.bulk_actions.abandoned_actions"
    ),
    "coord.workers.schedules.action_plans": "coord.workers.schedules.bulk_actions.action_plans",
    "coord.workers.schedules.action_records": "coord.workers.schedules.bulk_actions.action_records",
    "coord.workers.schedules.action_work": "coord.workers.schedules.bulk_actions.action_work",
    "coord.workers.schedules.actions": "coord.workers.schedules.bulk_actions.actions",
    "coord.workers.schedules.agenda": "coord.workers.schedules.scheduler.chore",
    "coord.workers.schedules.asking": "coord.workers.schedules.manual_runs.single_run",
    "coord.workers.schedules.author": "coord.process.user",
    "coord.workers.schedules.blocking": "coord.workers.blocking",
    "coord.workers.schedules.cache": "coord.workers.schedules.scheduler.cache",
    "coord.workers.schedules.calendar": "coord.workers.timetable.calendar",
    "coord.workers.schedules.cancelling": "coord.workers.schedules.scheduler.chore",
    "coord.workers.schedules.chore": "coord.workers.schedules.scheduler.chore",
    "coord.workers.schedules.codec": "coord.workers.schedules.schedule",
    "coord.workers.schedules.day_list": "coord.workers.schedules.queries.day_list",
    "coord.workers.schedules.days": "coord.workers.schedules.manual_runs.days",
    "coord.workers.schedules.deadlines": "coord.workers.schedules.scheduler.deadlines",
    "coord.workers.schedules.due": "coord.workers.timetable.times",
    "coord.workers.schedules.due_times": "coord.workers.schedules.queries.due_times",
    "coord.workers.schedules.editing": "coord.workers.schedules.edits.edits",
    "coord.workers.schedules.errors": "coord.workers.errors",
    "coord.workers.schedules.expiry": "coord.workers.schedules.scheduler.expiry",
    "coord.workers.schedules.firing": "coord.workers.schedules.scheduler.firing",
    "coord.workers.schedules.gaps": "coord.workers.schedules.pauses.gaps",
    "coord.workers.schedules.history": "coord.workers.schedules.edits.history",
    "coord.workers.schedules.intent": "coord.workers.schedules.checks",
    "coord.workers.schedules.intervals": "coord.workers.schedules.scheduler.intervals",
    "coord.workers.schedules.kind": "coord.workers.schedules.edits.kind",
    "coord.workers.schedules.listing": "coord.workers.schedules.queries.listing",
    "coord.workers.schedules.lists.day_list": "coord.workers.schedules.queries.day_list",
    "coord.workers.schedules.making": "coord.workers.schedules.schedule",
    "coord.workers.schedules.many.action_plans": (
        "coord.workers.schedules.bulk_actions.action_plans"
    ),
    "coord.workers.schedules.many.action_records": (
        "coord.workers.schedules.bulk_actions.action_records"
    ),
    "coord.workers.schedules.many.actions": "coord.workers.schedules.bulk_actions.actions",
    "coord.workers.schedules.outdated": "coord.workers.schedules.scheduler.outdated",
    "coord.workers.schedules.owed": "coord.workers.schedules.scheduler.pending_intervals",
    "coord.workers.schedules.pitfalls": "coord.workers.schedules.checks",
    "coord.workers.schedules.places": "coord.workers.schedules.keys",
    "coord.workers.schedules.plan": "coord.workers.schedules.scheduler.plan",
    "coord.workers.schedules.reading": "coord.workers.schedules.scheduler.firing",
    "coord.workers.schedules.removed": "coord.workers.schedules.edits.removed",
    "coord.workers.schedules.repairs": "coord.workers.schedules.scheduler.repairs",
    "coord.workers.schedules.requested_runs": "coord.workers.schedules.scheduler.requested_runs",
    "coord.workers.schedules.requested_stops": "coord.workers.schedules.scheduler.requested_runs",
    "coord.workers.schedules.runs": "coord.workers.schedules.scheduler.runs",
    "coord.workers.schedules.seen": "coord.workers.schedules.scheduler.cache Seen=ScheduleCache",
    "coord.workers.schedules.starting.half_done": (
        "coord.workers.schedules.scheduler.incomplete_actions"
    ),
    "coord.workers.schedules.starting.intervals": "coord.workers.schedules.scheduler.intervals",
    "coord.workers.schedules.starting.owed": "coord.workers.schedules.scheduler.pending_intervals",
    "coord.workers.schedules.starting.runs": "coord.workers.schedules.scheduler.runs",
    "coord.workers.schedules.starting.unended": "coord.workers.schedules.scheduler.unfinished_runs",
    "coord.workers.schedules.starting.unfinished_runs": (
        "coord.workers.schedules.scheduler.unfinished_runs"
    ),
    "coord.workers.schedules.stops": "coord.workers.schedules.pauses.stops",
    "coord.workers.schedules.stored_form": "coord.workers.schedules.scheduler.stored_form",
    "coord.workers.schedules.switches": "coord.workers.schedules.bulk_actions.action_plans",
    "coord.workers.schedules.times": "coord.workers.timetable.times",
    "coord.workers.schedules.under_way": "coord.workers.schedules.stop_runs",
    "coord.workers.schedules.unended": "coord.workers.schedules.scheduler.unfinished_runs",
    "coord.workers.schedules.values": "coord.workers.schedules.schedule",
    "coord.workers.schedules.zones": "coord.workers.timetable.times",
    "coord.workers.statistics.reading": "coord.workers.statistics.reader",
    "coord.workers.statistics.writing": "coord.workers.statistics.writer",
    "coord.workers.steps.cancel": "coord.workers.jobs.lifecycle.transitions",
    "coord.workers.steps.due": "coord.workers.jobs.lifecycle.transitions",
    "coord.workers.steps.enqueue": "coord.workers.jobs.lifecycle.transitions",
    "coord.workers.steps.hand": (
        "coord.workers.jobs.lifecycle.transitions hand=assign "
        "handed=coord.workers.retired.offers:handed "
        "note_of=coord.workers.retired.offers:assignment_key "
        "slot_key=coord.workers.retired.offers:slot_key "
        "NUMBER_BYTES=coord.workers.retired.offers:NUMBER_BYTES"
    ),
    "coord.workers.steps.held": "coord.workers.jobs.lifecycle.transitions",
    "coord.workers.steps.leave": "coord.workers.jobs.lifecycle.transitions",
    "coord.workers.steps.move": "coord.workers.jobs.lifecycle.transitions",
    "coord.workers.steps.waiting": "coord.workers.jobs.lifecycle.transitions",
    "coord.workers.steward.admission": "coord.workers.limits.chore",
    "coord.workers.steward.attention": "coord.workers.limits.chore",
    "coord.workers.steward.due_steps": "coord.workers.steward.due",
    "coord.workers.steward.moving": "coord.workers.steward.chore",
    "coord.workers.steward.news": "coord.workers.steward.chore",
    "coord.workers.steward.parking": "coord.workers.limits.chore",
    "coord.workers.steward.reading": "coord.workers.steward.bulk_reads",
    "coord.workers.steward.together": "coord.recipes.parts.waits together=first_of",
    "coord.workers.store.cancelling": "coord.workers.jobs.operations.cancellation",
    "coord.workers.store.collecting": "coord.workers.jobs.queries.waits",
    "coord.workers.store.enqueueing": (
        "coord.workers.jobs.operations.enqueue replay=coord.workers.recovery.retry:replay"
    ),
    "coord.workers.store.finding": "coord.workers.jobs.queries.lookup",
    "coord.workers.store.found": "coord.workers.jobs.queries.lookup",
    "coord.workers.store.holding": "coord.workers.jobs.queries.lookup",
    "coord.workers.store.jobs": "coord.workers.jobs.store",
    "coord.workers.store.listing": "coord.workers.jobs.queries.listing",
    "coord.workers.store.log_following": "coord.workers.jobs.logs",
    "coord.workers.store.many": "coord.workers.jobs.operations.bulk_enqueue",
    "coord.workers.store.new": "coord.workers.jobs.calls.new_job",
    "coord.workers.store.new_job": "coord.workers.jobs.calls.new_job",
    "coord.workers.store.purging": "coord.workers.jobs.operations.cancellation",
    "coord.workers.store.queues": "coord.workers.jobs.queries.queues",
    "coord.workers.store.replaying": "coord.workers.recovery.retry",
    "coord.workers.store.searching": "coord.workers.jobs.queries.listing",
    "coord.workers.store.shared_waiting": "coord.workers.jobs.queries.waits",
    "coord.workers.store.site": "coord.workers.jobs.job_space",
    "coord.workers.store.slots": "coord.workers.jobs.job_space",
    "coord.workers.store.waiting": "coord.workers.jobs.queries.waits",
    "coord.workers.testing.at_work": "coord.workers.testing.running_worker",
    "coord.workers.testing.endings": "coord.workers.testing.running_worker",
    "coord.workers.testing.inline_crew": (
        "coord.workers.testing.inline_children InlineCrew=InlineChildPool InlineHost=InlineRunner"
    ),
    "coord.workers.testing.kit_words": "coord.workers.testing.kit_log",
    "coord.workers.time_limit": "coord.workers.jobs.queries.waits",
    "coord.workers.timer": (
        "coord.recipes.parts.timer until_told=coord.recipes.parts.waits:until_set"
    ),
    "coord.workers.wire.log_tail": "coord.workers.child_protocol",
    "coord.workers.wire.messages": "coord.workers.child_protocol",
    "coord.workers.worker.announcements": "coord.workers.worker.claiming.announcements",
    "coord.workers.worker.canceller": "coord.workers.worker.running.canceller",
    "coord.workers.worker.cancels": "coord.workers.worker.running.job_requests",
    "coord.workers.worker.child_pool": "coord.workers.worker.children.child_pool",
    "coord.workers.worker.child_process": "coord.workers.worker.children.child_process",
    "coord.workers.worker.circuit_breaker": "coord.workers.worker.claiming.circuit_breaker",
    "coord.workers.worker.claim_records": "coord.workers.worker.running.claim_records",
    "coord.workers.worker.claimer": "coord.workers.worker.claiming.claimer",
    "coord.workers.worker.clock_check": "coord.workers.worker.membership.clock_check",
    "coord.workers.worker.committer": "coord.workers.worker.committing.committer",
    "coord.workers.worker.dispatcher": "coord.workers.worker.running.dispatcher",
    "coord.workers.worker.echo": "coord.process.echo",
    "coord.workers.worker.elections": "coord.workers.worker.membership.elections",
    "coord.workers.worker.exit_rules": "coord.workers.worker.membership.exit_rules",
    "coord.workers.worker.fetcher": "coord.workers.retired.fetcher",
    "coord.workers.worker.fork_servers": "coord.workers.worker.children.fork_servers",
    "coord.workers.worker.forked_transport": "coord.workers.worker.children.forked_transport",
    "coord.workers.worker.gatherer": "coord.workers.worker.running.gatherer",
    "coord.workers.worker.gathering": "coord.workers.worker.running.pending_batches",
    "coord.workers.worker.grace_period": "coord.workers.worker.running.grace_period",
    "coord.workers.worker.isolation": "coord.workers.worker.running.isolation",
    "coord.workers.worker.job_requests": "coord.workers.worker.running.job_requests",
    "coord.workers.worker.joining": "coord.client.concurrency.tasks",
    "coord.workers.worker.kept_slots": "coord.workers.worker.claiming.kept_slots",
    "coord.workers.worker.launcher": "coord.workers.worker.children.launcher",
    "coord.workers.worker.log_feeds": "coord.workers.worker.running.job_requests",
    "coord.workers.worker.loop_watch": "coord.workers.worker.children.loop_watch",
    "coord.workers.worker.offers": "coord.workers.retired.offers",
    "coord.workers.worker.outage": "coord.workers.worker.running.outage",
    "coord.workers.worker.pending_batches": "coord.workers.worker.running.pending_batches",
    "coord.workers.worker.pipeline_stops": "coord.workers.worker.running.pipeline_stops",
    "coord.workers.worker.processors": "coord.workers.worker.settings",
    "coord.workers.worker.read_pause": "coord.workers.worker.children.child_process",
    "coord.workers.worker.reclaim": "coord.workers.worker.claiming.reclaim",
    "coord.workers.worker.registration": "coord.workers.worker.membership.registration",
    "coord.workers.worker.reload": "coord.cli.jobs.workers.reload",
    "coord.workers.worker.runaway_guard": "coord.workers.worker.committing.runaway_guard",
    "coord.workers.worker.settlement": "coord.workers.worker.committing.settlement",
    "coord.workers.worker.spawning": "coord.workers.worker.committing.settlement",
    "coord.workers.worker.spawns": "coord.workers.worker.committing.settlement",
    "coord.workers.worker.start_reports": "coord.workers.worker.running.start_reports",
    "coord.workers.worker.subscriptions": "coord.workers.worker.membership.subscriptions",
    "coord.workers.worker.tally": "coord.workers.worker.telemetry",
    "coord.workers.worker.unrunnable_jobs": "coord.workers.worker.claiming.unrunnable_jobs",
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


def keep_module_name(old_module: str, *exceptions: type[BaseException]) -> None:
    """Let moved exception classes keep the module name that a release gave them.

    Tracebacks contain that name. So it is part of the ID of an error group, and of the filters that
    users have set in their error trackers.
    """
    assert old_module in MOVED, f"{old_module} must stay importable"
    for exception in exceptions:
        exception.__module__ = old_module
