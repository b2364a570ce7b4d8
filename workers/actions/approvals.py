"""Finds the approvals of the work that a stop would end.

A stop is confirmed although its work has progressed. An approval is the exception: it turns work
that only waits into work that has effects, such as payments, so the person has to see it first.

A cancellation by tag therefore includes jobs that have progressed since its plan, unless it has
other filters than the queue or the function. It skips a durable function that was approved
meanwhile.
"""

from collections.abc import Collection, Iterable, Iterator

from attrs import evolve

from coord.protocol.model import KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_keys
from coord.workers.actions.plan import ROWS_MAX, Approvals, Plan
from coord.workers.flows.plain_values import encode_value
from coord.workers.flows.records import Kind, Status, awaited_signal, decode_record, short_name
from coord.workers.gates.conditions import decode_given
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import RECORDS, FlowKeys, decode_signal
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.run import decode_pipeline, decode_run

_YES_AND_NO = (encode_value(True), encode_value(False))


async def with_pipeline_approvals(job_space: JobSpace, plan: Plan, pipeline: str) -> Plan:
    """Add the approvals of a pipeline to the plan that stops it."""
    places = PipelinePlaces(job_space.places)
    revision = (await job_space.client.txn()).revision
    plan = await _with_run_approvals(job_space, plan, places.run(pipeline), None)
    condition = unchanged_since(places.signal(pipeline, ""), revision)
    return evolve(plan, approvals=evolve(plan.approvals, conditions=[condition]))


async def with_schedule_approvals(job_space: JobSpace, plan: Plan, names: Collection[str]) -> Plan:
    """Add the approvals of the schedules' unfinished pipelines to the plan that stops them."""
    prefix = PipelinePlaces(job_space.places).live
    return await _with_run_approvals(job_space, plan, prefix, set(names)) if names else plan


async def with_job_approvals(job_space: JobSpace, plan: Plan, ids: Iterable[JobId]) -> Plan:
    """Add the answers that durable functions have got to their waits."""
    revisions = [0]
    texts = []
    for job_id in ids:
        keys = FlowKeys(job_space.places, job_id)
        prefix = keys.prefix + RECORDS.encode()
        with if_permitted():
            # Read these first: a worker deletes a signal in the transaction that ends its wait.
            unread, _ = await read_all(job_space.client, keys.signals, prefix=True)
            record_kvs, _ = await read_all(job_space.client, prefix, prefix=True)
            for kv, revision in _iter_answers(keys, record_kvs.values(), unread.values()):
                revisions.append(revision)
                name = short_name(kv.key.removeprefix(prefix).decode())
                texts.append(f"Job {job_id} has got its answer at {name}.")
    return _with_approvals(plan, Approvals(max(revisions)), [*dict.fromkeys(texts)])


def _iter_answers(
    keys: FlowKeys, record_kvs: Iterable[KeyValue], unread: Collection[KeyValue]
) -> Iterator[tuple[KeyValue, int]]:
    """Yield the records of a function's answered waits, each with the revision of an answer.

    A signal that the function reads again and again is input, unless it is a yes or a no. It may
    arrive all the time, so that nobody could confirm a cancellation.
    """
    records = [(kv, record) for kv in record_kvs if (record := decode_record(kv.value))]
    is_repeating = any(record.kind is Kind.POSITION and record.attempts for _, record in records)
    answered_names = set[str]()
    for kv, record in sorted(records, key=lambda pair: pair[1].order):
        if record.kind not in (Kind.SIGNAL, Kind.FIRST):
            continue
        name = awaited_signal(kv.key.decode()) if record.kind is Kind.SIGNAL else ""
        answers = [(record.value, kv.mod_revision)] if record.by else []
        if record.status is Status.WAITING:
            prefix = keys.signals_named(name) if name else keys.signals
            signals = ((decode_signal(each.value), each) for each in unread)
            answers = [
                (signal.value, each.mod_revision)
                for signal, each in signals
                if signal and each.key.startswith(prefix)
            ]
        for value, revision in answers:
            is_input = is_repeating or (name or record.line) in answered_names
            if not is_input or record.awaited_type == "bool" or value in _YES_AND_NO:
                yield kv, revision
            answered_names.add(name or record.line)


async def _with_run_approvals(
    job_space: JobSpace, plan: Plan, prefix: bytes, schedules: Collection[str] | None
) -> Plan:
    """Add the approvals of the pipelines under `prefix`; with `schedules`, only of their runs."""
    places = PipelinePlaces(job_space.places)
    kvs, _ = await read_all(job_space.client, prefix, prefix=True)
    runs = {
        pipeline: run
        for key, kv in kvs.items()
        if "/" not in (pipeline := key.removeprefix(places.live).decode())
        if (run := decode_run(kv.value)) and (schedules is None or run.schedule in schedules)
    }
    spec_kvs = await read_keys(job_space.client, [*map(places.spec, runs)])
    revision = 0
    released_unix_ms = 0
    texts = []
    for (pipeline, run), spec_kv in zip(runs.items(), spec_kvs, strict=True):
        if spec_kv is None:
            continue  # it was deleted meanwhile
        spec = decode_pipeline(spec_kv.value)
        for name in spec.signal_names:
            stage = run.stages.get(spec.approvals.get(name, ""))
            if kv := kvs.get(places.signal(pipeline, name)):
                revision = max(revision, kv.mod_revision)
                approval = f"For {run.title}, {name} was approved {decode_given(kv.value)}"
                texts.append(f"{approval.rstrip()}.")
            elif stage and stage.opened_unix_ms:
                released_unix_ms = max(released_unix_ms, stage.opened_unix_ms)
                texts.append(f"The run {run.title} has continued without waiting for {name}.")
    return _with_approvals(plan, Approvals(revision, released_unix_ms), texts)


def _with_approvals(plan: Plan, approvals: Approvals, texts: list[str]) -> Plan:
    if not texts:
        return plan
    warning = "Approved work may have begun. Stopping it can leave it partly done."
    return evolve(
        plan,
        approvals=approvals,
        notes=[*plan.notes, *texts[:ROWS_MAX]],
        warnings=[*plan.warnings, warning],
    )
