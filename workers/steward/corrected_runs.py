"""Completes a run whose correction has succeeded; see `jobs.operations.unsent_jobs`.

The stopped and failed jobs that the correction has replaced leave the corrected run and its total.
That run is then judged again like any other, so it is done unless it has interrupted jobs. Every
step can be repeated after a crash.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.families.index import (
    FamilyKeys,
    build_added_op,
    build_review_op,
    decode_fan_out,
    job_id_in,
)
from coord.workers.jobs.families.membership import parse_run_key
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.operations.cancellation import cancel_dead
from coord.workers.jobs.operations.fan_outs import build_finish_ops
from coord.workers.jobs.operations.unsent_jobs import (
    PAGE_ENTRIES,
    find_unsent_job,
    iter_kept_entries,
)
from coord.workers.jobs.run_info import RunOutcome
from coord.workers.jobs.states import State
from coord.workers.steward.chore import Tenure, commit_txns
from coord.workers.timetable.intervals import decode_fired

_REASON = "a later run has sent the current text to its recipient"


async def complete_corrected_run(tenure: Tenure, run: str, outcome: RunOutcome) -> RunOutcome:
    """If a run that has just ended is a successful correction, complete the run that it corrects.

    Return its outcome. A correction that has sent nothing succeeds if nobody was left.
    """
    if outcome.state not in ("done", "failed"):
        return outcome
    if not (corrected := await _read_corrected_run(tenure, run)):
        return outcome
    if outcome.state == "failed" and await find_unsent_job(tenure.job_space, corrected):
        return outcome
    await _remove_replaced_jobs(tenure, corrected, parse_run_key(run)[1])
    return outcome if outcome.state == "done" else RunOutcome("done", outcome.ended_unix_ms)


async def _read_corrected_run(tenure: Tenure, run: str) -> str:
    """Return the family of the run that a run corrects; "" if there is none."""
    name, number = parse_run_key(run)
    prefix = tenure.places.fired_run(name, number)
    kv = only(await tenure.client.get(prefix, prefix=True, limit=1))
    fired = decode_fired(tenure.places.fired_runs(name), kv) if kv else None
    return fired.firing._corrects.family if fired and fired.firing._corrects else ""


async def _remove_replaced_jobs(tenure: Tenure, run: str, by_number: int) -> None:
    """Remove the unsent jobs of a run, and first those of the runs that it corrects itself."""
    client = tenure.client
    keys = FamilyKeys(tenure.places)
    mark = only(await client.get(keys.taken_over(run)))
    if mark and int(mark.value) >= by_number:
        return
    if earlier := await _read_corrected_run(tenure, run):
        await _remove_replaced_jobs(tenure, earlier, parse_run_key(run)[1])
    async for page in Pages(client, keys.entries(run, "dead"), limit=PAGE_ENTRIES):
        await with_each(page.kvs, partial(_cancel_dead_job, tenure, run))
    async for entries in iter_kept_entries(tenure.job_space, run):
        await _remove_entries(tenure, run, entries)
    for kv in (await client.get(keys.fan_outs(run), prefix=True)).kvs:
        fan_out = decode_fan_out(kv.value)
        steps = build_finish_ops(tenure.places, kv.key, fan_out)
        await _remove(tenure, run, kv, steps, fan_out.waiting)
    steps = [ops.put(keys.taken_over(run), b"%d" % by_number), build_review_op(tenure.places, run)]
    await commit_txns(tenure, [PendingTxn((), tuple(steps))])


async def _cancel_dead_job(tenure: Tenure, run: str, entry: KeyValue) -> None:
    """Cancel a dead job, so that no page offers its retry. Its entry becomes a "failed" one."""
    with suppress(UnknownJob):  # it was purged, so the correction did not know its recipient
        if await cancel_dead(tenure.job_space, job_id_in(entry), _REASON) is State.DEAD:
            await _remove_entries(tenure, run, [entry])  # a durable function stays dead


async def _remove_entries(tenure: Tenure, run: str, entries: Sequence[KeyValue]) -> None:
    marks = FamilyKeys(tenure.places).entries(run, "background")
    steps = [
        *(ops.delete(key) for key in (kv.key, marks + job_id_in(kv).encode())) for kv in entries
    ]
    if entries:
        await _remove(tenure, run, entries[0], steps, len(entries))


async def _remove(
    tenure: Tenure, run: str, first: KeyValue, steps: Sequence[TxnOp], jobs: int
) -> None:
    """Delete some jobs of a run and subtract them from its total, unless `first` is gone."""
    now_unix_ms = tenure.job_space.timer.now_unix_ms()
    subtraction = build_added_op(tenure.places, run, -jobs, now_unix_ms)
    await commit_txns(tenure, [PendingTxn((ops.exists(first.key),), (*steps, subtraction))])
