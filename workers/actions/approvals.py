"""Finds the approvals of the work that a stop would end.

A stop is confirmed although its work has progressed. An approval is the exception: it turns work
that only waits into work that has effects, such as payments, so the person has to see it first.

A cancellation by tag therefore includes jobs that have progressed since its plan, unless it has
other filters than the queue or the function. It skips a durable function that was approved
meanwhile.
"""

from collections.abc import Collection, Iterable

from attrs import evolve

from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_keys
from coord.workers.actions.plan import ROWS_MAX, Approvals, Plan
from coord.workers.flows.records import Kind, Status, awaited_signal, decode_record, short_name
from coord.workers.gates.conditions import decode_given
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import RECORDS, FlowKeys
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.run import decode_pipeline, decode_run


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
    """Add the answers that durable functions have got to their yes-or-no questions.

    Other signals are input, which may arrive all the time.
    """
    revisions = [0]
    texts = []
    for job_id in ids:
        keys = FlowKeys(job_space.places, job_id)
        prefix = keys.prefix + RECORDS.encode()
        with if_permitted():
            # Read these first: a worker deletes a signal in the transaction that ends its wait.
            unread, _ = await read_all(job_space.client, keys.signals, prefix=True)
            for key, kv in (await read_all(job_space.client, prefix, prefix=True))[0].items():
                record = decode_record(kv.value)
                if (
                    record is None
                    or record.kind is not Kind.SIGNAL
                    or record.awaited_type != "bool"
                ):
                    continue
                name = key.removeprefix(prefix).decode()
                answers = [kv] if record.by else []
                if record.status is Status.WAITING:
                    named = keys.signals_named(awaited_signal(name))
                    answers = [signal for signal in unread.values() if signal.key.startswith(named)]
                if answers:
                    revisions += [answer.mod_revision for answer in answers]
                    texts.append(f"Job {job_id} has got its answer at {short_name(name)}.")
    return _with_approvals(plan, Approvals(max(revisions)), texts)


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
