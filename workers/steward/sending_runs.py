"""The chore that stores the state of runs that have spawned jobs; see `jobs.families.run_state`."""

import asyncio

import msgspec

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.waits import first_of, until_changed
from coord.workers.jobs.families.index import FamilyKeys
from coord.workers.jobs.families.membership import parse_run_key
from coord.workers.jobs.families.run_state import JUDGED_STATES, judge_run
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.lifecycle.transitions import PendingTxn, unchanged_since
from coord.workers.jobs.run_info import RunOutcome
from coord.workers.steward.chore import Tenure, commit_txns
from coord.workers.steward.corrected_runs import complete_corrected_run


class SendingRunChore:
    """Follows each run that has a request under ``review/`` in a task."""

    name = "sending runs"

    async def run(self, tenure: Tenure) -> None:
        """Answer requests until cancelled."""
        keys = FamilyKeys(tenure.places)
        followed: set[str] = set()

        async def follow(run: str) -> None:
            prefix = keys.reviews(run)
            has_requests = True
            while has_requests:  # the mirror may still show those that were answered
                revision = await _follow_run(tenure, run)
                has_requests = any(
                    kv.mod_revision > revision and key.startswith(prefix)
                    for key, kv in mirror.keys.items()
                )
            followed.discard(run)

        async with (
            Mirror(tenure.client, keys.folder("review")) as mirror,
            asyncio.TaskGroup() as group,
        ):
            requests = [*mirror.keys]
            while True:
                for run in sorted({*map(keys.family_in, requests)} - followed):
                    followed.add(run)
                    group.create_task(follow(run))
                events = await mirror.change()
                requests = [event.kv.key for event in events if event.kv.key in mirror.keys]


async def _follow_run(tenure: Tenure, run: str) -> int:
    """Keep a run's state up to date until it is final; return up to which revision that holds."""
    client = tenure.client
    keys = FamilyKeys(tenure.places)
    key = tenure.places.run_outcome(*parse_run_key(run))
    while True:
        reply = await client.get(key)
        kv = only(reply)
        stored = decode_as(kv.value, RunOutcome) if kv else None
        verdict: RunOutcome | bytes | None = None
        revision = reply.revision
        if stored is not None and stored.state in JUDGED_STATES:
            verdict, revision = await judge_run(tenure.job_space, run, stored)
        if isinstance(verdict, RunOutcome):  # first, so that the next steward repeats it
            verdict = await complete_corrected_run(tenure, run, verdict)
        steps: list[TxnOp] = []
        guards = [ops.modified(key, "==", kv.mod_revision if kv else 0)]
        outcome = RunOutcome("sending") if isinstance(verdict, bytes) else verdict
        if outcome and stored and (outcome.state, outcome.error) != (stored.state, stored.error):
            steps.append(ops.put(key, msgspec.json.encode(outcome)))
        if not isinstance(verdict, bytes):
            guards.append(unchanged_since(keys.reviews(run), revision))
            steps.append(ops.delete(keys.reviews(run), prefix=True))
        if steps and not all(await commit_txns(tenure, [PendingTxn(tuple(guards), tuple(steps))])):
            continue
        if not isinstance(verdict, bytes):
            return revision
        prefixes = (verdict, keys.stop(run))
        await first_of(*(until_changed(client, each, revision, prefix=True) for each in prefixes))
