"""The plans for pausing and resuming a queue."""

from coord.workers.actions.plan import Change, Plan, read_conditions
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore


async def plan_pause(jobs: JobStore, name: str) -> Plan:
    """Plan to pause a queue."""
    view = await jobs.view(name)
    return Plan(
        question=f"Pause queue {name}?",
        rows=[Change(f"Queue {name}", "active", "paused")],
        effects=["No more jobs start until the queue is resumed. Running jobs continue."],
        refusal=f"Queue {name} is already paused." if "pause" in view.shut else "",
        only_stops=True,
    )


async def plan_resume(jobs: JobStore, name: str) -> Plan:
    """Plan to end the present pause of a queue."""
    question = f"Resume queue {name}?"
    shut = jobs.places.queue(check_name("queue", name)).shut
    conditions = await read_conditions(jobs.client, shut)
    view = await jobs.view(name)
    pauses = (await jobs.client.get(shut + b"pause")).kvs
    if not pauses:
        return Plan(question=question, refusal=f"Queue {name} is not paused.")
    reason = view.shut.get("pause", "")
    gates = ", ".join(why.removeprefix("gate-") for why in view.shut if why != "pause")
    return Plan(
        question=question,
        rows=[
            Change(
                f"Queue {name}",
                f"paused: {reason}" if reason else "paused",
                f"closed by gate {gates}" if gates else "active",
            )
        ],
        effects=[
            f"No job starts until gate {gates} opens." if gates else "The waiting jobs will start."
        ],
        notes=[f"Jobs waiting now: {view.counts[State.READY] + view.counts[State.PARKED]:,}."],
        targets=pauses[0].mod_revision,
        conditions=conditions,
    )
