"""The plans for signalling a durable function, and for repairing its journal."""

from collections import Counter
from typing import Any

import msgspec
from attrs import evolve

from coord.workers.actions.jobs import (
    LINES_MAX,
    count_text,
    describe_arguments,
    label_of,
    value_text,
)
from coord.workers.actions.plan import Change, Plan, read_conditions
from coord.workers.flows.history import entry_of
from coord.workers.flows.records import SUSPENDED, Kind, Record, short_name
from coord.workers.flows.store import Choice, FlowStore, FlowView, is_like
from coord.workers.flows.suspensions import suspended_jobs
from coord.workers.formatting.flow_text import ROWS_MAX, describe_repeatable_steps
from coord.workers.formatting.job_rows import format_args
from coord.workers.formatting.redaction import TEXT_CHARS_MAX, redacted
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import RECORDS, FlowKeys
from coord.workers.jobs.operations.rehearsal import rehearse
from coord.workers.jobs.store import JobStore

_DECISIONS = {
    "same": (
        "Keep the recorded result",
        "the call gets the recorded result",
        "The step does not run again. Its earlier side effects remain.",
    ),
    "new": (
        "Use the new code",
        "the call runs with the new code",
        "A changed step runs again. Its side effects, such as payments or messages, happen a "
        "second time. Nothing is undone.",
    ),
    "again": (
        "Run the step again",
        "the call runs again",
        "If the step already had side effects, they happen a second time.",
    ),
    "drop": (
        "Drop the signal",
        "the call waits for the next signal",
        "The unusable signal is deleted.",
    ),
}
"""For each choice: the question, what becomes of the call, and what follows."""
_AWAITED_TYPES: dict[str, tuple[str, tuple[type, ...]]] = {
    "bool": ("yes or no", (bool,)),
    "str": ("a text", (str,)),
    "int": ("a whole number", (int,)),
    "float": ("a number", (int, float)),
}


async def plan_signal(
    job_space: JobSpace, job_id: JobId, name: str, value: object, wait: str = ""
) -> Plan:
    """Plan to send a signal. With `wait`, it must answer the wait that has this record name."""
    keys = FlowKeys(job_space.places, job_id)
    # A worker consumes a signal and ends its wait in one transaction.
    journal_key = keys.prefix + (RECORDS + wait).encode()
    conditions = await read_conditions(job_space.client, journal_key, keys.signals_named(name))
    view = await FlowStore(job_space).view(job_id)
    await rehearse(job_space, lambda space: JobStore(space).signal(job_id, name, value))
    recipient = view.next_wait(name, job_space.timer.now_unix_ms())
    plan = Plan(
        question=f"Send the signal {name} to the job {view.found.name}?",
        rows=[Change(name, "not received", _describe_typed(name, value)), _describe_job(view)],
        targets=(str(job_id), recipient, recipient and view.records[recipient].started_unix_ms),
        conditions=conditions,
    )
    if wait and wait != recipient:
        return evolve(plan, refusal=_explain_closed_wait(view, wait))
    if not recipient:
        effect = "The function is not waiting for this signal, which is kept for a later wait."
        return evolve(plan, effects=[effect])
    record = view.records[recipient]
    effect = f"The function continues at {short_name(recipient)} with this value."
    if not record.awaited_type:
        warning = "If it expects another type, it is suspended until you drop the signal."
        return evolve(plan, effects=[effect], notes=[warning])
    return evolve(plan, effects=[effect], refusal=_check_type(record, name, value))


def _describe_job(view: FlowView) -> Change:
    """Return the row that names a job with its arguments."""
    arguments = format_args(view.found.args, chars_max=TEXT_CHARS_MAX)
    return Change("Job", None, f"{view.found.name} {arguments}".rstrip())


def _explain_closed_wait(view: FlowView, wait: str) -> str:
    record = view.records.get(wait)
    if record is not None and record.by:
        return f"{record.by} has already answered {short_name(wait)}"
    if wait in view.answered_waits():
        return f"{short_name(wait)} is already answered, and a worker will read that answer"
    if record is not None and wait in dict(view.waiting()) and not record.due_unix_ms:
        return f"{short_name(wait)} does not get the next signal; answer the earlier wait first"
    return f"the function is no longer waiting at {short_name(wait)}"


def _check_type(record: Record, name: str, value: object) -> str:
    """Return why a wait cannot use a value; "" if it can, or if its type is unknown."""
    words, kinds = _AWAITED_TYPES.get(record.awaited_type, ("", (type(value),)))
    if type(value) in kinds:
        return ""
    return f"the function expects {words}, not {_describe_typed(name, value)}"


def _describe_typed(name: str, value: object) -> str:
    """Describe a value with its type, so that the text "yes" and the boolean cannot be confused."""
    shown = redacted({name: value})[name]
    match value:
        case bool():
            return "yes (true)" if value else "no (false)"
        case None:
            return "no value (null)"
        case str():
            return f"the text “{shown}”"
        case int() | float():
            return f"the number {shown}"
        case _:
            return msgspec.json.encode(shown).decode()


async def _read_journal(job_space: JobSpace, job_id: JobId) -> tuple[FlowView, Plan]:
    """Return a journal, and an empty plan that holds only while the journal is unchanged."""
    records = FlowKeys(job_space.places, job_id).prefix + RECORDS.encode()
    conditions = await read_conditions(job_space.client, records)
    view = await FlowStore(job_space).view(job_id)
    # Orders are used again after a redo, so they do not identify a journal.
    state = [
        (name, record.status, record.started_unix_ms, record.by)
        for name, record in view.records.items()
    ]
    return view, Plan(targets=(str(job_id), state), conditions=conditions)


async def plan_redo(job_space: JobSpace, job_id: JobId, step: str) -> Plan:
    """Plan to run a durable function again from a step."""
    view, plan = await _read_journal(job_space, job_id)
    await rehearse(job_space, lambda space: FlowStore(space).redo(job_id, step))
    names = view.following(step)
    steps = [name for name in names if view.records[name].kind in (Kind.STEP, Kind.ENQUEUE)]
    rows = []
    for name in steps[:ROWS_MAX]:
        rows.append(Change(short_name(name), view.records[name].status.name.lower(), "runs again"))
        if name == names[0]:
            rows += describe_arguments(_read_arguments(view, name))
    if steps[ROWS_MAX:]:
        rows.append(Change(count_text(len(steps) - ROWS_MAX, "more step"), None, "run again"))
    return evolve(
        plan,
        question=f"Discard {count_text(len(names), 'record')} from {short_name(names[0])} on, "
        "and run their steps again?",
        rows=[*rows, _describe_job(view)],
        effects=[
            "Side effects of these steps, such as payments or messages, happen a second time. "
            "Nothing is undone."
        ],
    )


async def plan_answer(job_space: JobSpace, job_id: JobId, step: str, value: object) -> Plan:
    """Plan to set the result of a step."""
    view, plan = await _read_journal(job_space, job_id)
    await rehearse(job_space, lambda space: FlowStore(space).answer(job_id, step, value))
    name = view.find(step, last=True)
    record = view.records[name]
    label = short_name(name)
    return evolve(
        plan,
        question=f"Set the result of {label}?",
        rows=[
            Change(label, record.status.name.lower(), _describe_typed(label, value)),
            _describe_job(view),
        ],
        effects=["The step does not run. The function continues with this result."],
        refusal=_check_type(record, label, value),
    )


async def plan_resolution(
    job_space: JobSpace, job_id: JobId, choice: Choice, foreseen: Record | None = None
) -> Plan:
    """Plan to resolve a job's suspension, or the one that a check has `foreseen`."""
    view, plan = await _read_journal(job_space, job_id)
    if foreseen is None:
        await rehearse(job_space, lambda space: FlowStore(space).resolve(job_id, choice))
    suspension = foreseen or view.suspension
    question, outcome, effect = _DECISIONS[choice]
    effects = [effect]
    if choice == "new" and (steps := describe_repeatable_steps(view, suspension)):
        effects.append(f"These completed steps may run again: {steps}.")
    return evolve(
        plan,
        question=f"{question} for job {job_id}?",
        rows=[
            Change(view.found.name, "suspended", outcome),
            *_compare_arguments(view, choice),
            _describe_job(view),
        ],
        effects=effects,
        notes=[suspension.cause] if suspension and suspension.cause else [],
        prepared=suspension,
    )


async def plan_resolution_of_all(
    job_space: JobSpace, job_id: JobId, choice: Choice, revision: int
) -> Plan:
    """Plan to resolve all jobs that are now suspended for the same cause as this one."""
    counted_revision = revision or (await job_space.client.txn()).revision
    plan = await plan_resolution(job_space, job_id, choice)
    like = plan.prepared
    if like is None:  # it has continued between the two reads
        return Plan(refusal=f"job {job_id} is no longer suspended")
    targets = (str(job_id), choice, like.function, like.cause)
    plan = evolve(plan, revision=counted_revision, targets=targets)
    if revision:
        return plan
    counts = Counter[str]()
    for queue in await JobStore(job_space).queues():
        async for page in suspended_jobs(job_space, queue, counted_revision):
            counts[queue] += sum(is_like(suspension, like) for suspension in page.values())
    subject = count_text(counts.total(), "job")
    job_row, *argument_rows, _ = plan.rows
    queue_rows = [
        Change(
            f"{count_text(count, f'{job_row.label} job')} in queue {queue}",
            "suspended",
            job_row.after,
        )
        for queue, count in (+counts).most_common(LINES_MAX)
    ]
    remark = "The values and steps are those of one example job. Others may differ."
    return evolve(
        plan,
        question=f"{_DECISIONS[choice][0]} for {subject} with this cause?",
        rows=[*queue_rows, *argument_rows],
        notes=[*plan.notes, remark] if argument_rows or plan.effects[1:] else plan.notes,
    )


def _compare_arguments(view: FlowView, choice: Choice) -> list[Change]:
    """Return a row for each argument in which the new code differs from the recorded step."""
    step = view.diverged_step
    recorded_name = next((name for name in view.records if short_name(name) == step), "")
    if not recorded_name or not (new := redacted(_read_arguments(view, SUSPENDED))):
        return []
    old = redacted(_read_arguments(view, recorded_name))
    rows = []
    for name in old | new:
        before, after = (
            value_text(args[name]) if name in args else "not set" for args in (old, new)
        )
        if before != after:
            used = f"{before}, not {after}" if choice == "same" else after
            rows.append(Change(f"{label_of(name)} of {step}", before, used))
    return rows


def _read_arguments(view: FlowView, name: str) -> dict[str, Any]:
    arguments = entry_of(view.found.name, name, view.records[name], view.codecs).arguments
    return arguments if isinstance(arguments, dict) else {}
