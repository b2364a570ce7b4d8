"""What a redo changes beside deleting records: the published state, and a job that has finished."""

from collections.abc import Mapping, Sequence

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import only
from coord.workers.flows.errors import NotMendable
from coord.workers.flows.records import Kind, Record
from coord.workers.jobs.business_keys import replaying
from coord.workers.jobs.durable import REDO_BYTES_MAX, FlowKeys
from coord.workers.jobs.job import decode_job
from coord.workers.jobs.lookup import JobStatus
from coord.workers.jobs.site import Site
from coord.workers.jobs.transitions import Move


def rewind_state(keys: FlowKeys, records: Mapping[str, Record], gone: Sequence[str]) -> list[TxnOp]:
    """Return the operations that set each state back to its last record that is not `gone`."""
    states = {
        name: name.rpartition("@state.")[2].rpartition("#")[0]
        for name, record in records.items()
        if record.kind is Kind.STATE
    }
    changed = dict.fromkeys([states.pop(name) for name in gone if name in states])
    kept = {state: records[name].value for name, state in states.items()}
    return [
        ops.put(keys.state(state), kept[state]) if state in kept else ops.delete(keys.state(state))
        for state in changed
    ]


async def reopen(site: Site, found: JobStatus) -> Move:
    """Return the step that puts a finished function back into its queue, with its unique key.

    Raises:
        NotMendable: it cannot run again; the message says why.
        NotReplayable: another job has its unique key now.
    """
    places, job_id = site.places, found.id
    kv = only(await site.client.get(FlowKeys(places, job_id).history))
    if kv is None or (job := decode_job(kv.value)) is None:
        most = f"{REDO_BYTES_MAX >> 10} KiB"
        raise NotMendable(f"job {job_id} is no longer kept, or its arguments were over {most}")
    if job.is_staged:
        raise NotMendable(f"job {job_id} belongs to a pipeline, which has used its result")
    move = await replaying(site.client, places, job_id, kv, job)
    is_as_read = ops.modified(found.kv.key, "==", found.kv.mod_revision)
    return Move((*move.compare, is_as_read), move.ops)
