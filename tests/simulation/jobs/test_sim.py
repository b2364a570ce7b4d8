"""A short campaign over jobs; `make sim-jobs` runs hundreds of seeds. Mistakes must be noticed."""

from collections import Counter
from collections.abc import Mapping
from typing import Any

import attrs
import msgspec
import pytest
from click.testing import CliRunner

import coord.workers.jobs.operations.enqueue
from coord.client import ops
from coord.errors import ErrorCode, MaybeDone, Unavailable
from coord.protocol import waiting_claims
from coord.protocol.requests import Column, ForEach, Txn
from coord.store import claim_waits
from coord.workers.flows import recorder
from coord.workers.flows.records import Status, decode_record, encode_record
from coord.workers.flows.replay.lifecycle import Replay
from coord.workers.flows.waker import _Waker
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.bulk_transitions import end_many
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.transitions import PendingTxn, end_held
from coord.workers.jobs.operations import purge
from coord.workers.limits.admitted_jobs import AdmittedJobs
from coord.workers.limits.chore import WorkQueue
from coord.workers.steward.due import DueChore
from coord.workers.worker.committing import committer, settlement
from simulation.cluster.faults import ClientCut, Fault, Swarm
from simulation.jobs.__main__ import main
from simulation.jobs.campaign import parts_of, run_seed
from simulation.jobs.harness.skewed_timer import SkewedTimer
from simulation.recipes import campaign
from simulation.recipes.player import ProcessBehaviour
from tests.seeds import find_seed

_SEEDS = (7, 10)  # quick ones


def test_a_few_seeds_keep_every_promise() -> None:
    totals: Counter[str] = Counter()
    for seed in _SEEDS:
        outcome = run_seed(seed, ["jobs"])
        assert outcome.failure == "", f"seed {seed}"
        totals.update(outcome.counts)
    for what in ("jobs acknowledged", "attempts started", "endings: done", "jobs that fell due"):
        assert totals[f"jobs: {what}"] > 0, what


@pytest.mark.campaign
def test_a_retry_that_a_pause_holds_ends_after_its_schedule_is_removed() -> None:
    assert run_seed(645224662).failure == ""


@pytest.mark.campaign
def test_the_command_repeats_a_seed_to_the_letter() -> None:
    observations = CliRunner().invoke(main, ["--seed", "10", "--part", "schedules", "--plan"])
    assert observations.exit_code == 0, observations.output
    outcome = run_seed(10, ["schedules"])
    assert f"trace {outcome.trace}" in observations.output
    assert "schedules: claims" in observations.output


def test_seed_selects_one_or_two_parts_or_the_requested_ones() -> None:
    assert {len(parts_of(seed)) for seed in range(20)} == {1, 2}
    assert {part.name for seed in range(5) for part in parts_of(seed, ["jobs"])} == {"jobs"}


def _notices(said: str, name: str, seeds: int) -> int:
    """Return a seed that shows a planted mistake so; others may show it in another way."""
    return find_seed(range(seeds), lambda seed: said in run_seed(seed, [name]).failure)


@pytest.mark.campaign
def test_a_worker_that_claims_from_a_shut_queue_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    honest = waiting_claims.claim_txn

    def claim(sources: waiting_claims.Sources, *rest: Any) -> Txn:
        return honest(msgspec.structs.replace(sources, unless=b"never/"), *rest)

    def supply(self: Any, store: Any, group: Any, folder: bytes, arriving: int) -> Any:
        blind = attrs.evolve(
            group, sources=msgspec.structs.replace(group.sources, unless=b"never/")
        )
        return honest_supply(self, store, blind, folder, arriving)

    honest_supply = claim_waits.ClaimWaits._supply
    monkeypatch.setattr(claim_waits, "claim_txn", claim)
    monkeypatch.setattr(claim_waits.ClaimWaits, "_supply", supply)
    _notices("claimed while shut", "gated jobs", 8)


@pytest.mark.campaign
def test_only_a_full_store_excuses_a_purge_without_records(monkeypatch: pytest.MonkeyPatch) -> None:
    honest = purge._build_drop_txn
    with monkeypatch.context() as planted:
        planted.setattr(
            purge, "_build_drop_txn", lambda *args, is_bare: honest(*args, is_bare=True)
        )
        seed = _notices("to gone", "jobs", 40)

    async def refuse_records(job_space: Any, chunk: Any, *, is_bare: bool) -> Any:
        async def full_store() -> None:
            raise Unavailable("the store is full", ErrorCode.NO_SPACE)

        if not is_bare:
            await job_space.client._observed(full_store())
        return await honest_drop(job_space, chunk, is_bare=is_bare)

    # Few seeds fill a disk during a purge, and any change of the code moves those.
    honest_drop = purge._drop_at_once
    monkeypatch.setattr(purge, "_drop_at_once", refuse_records)
    outcome = run_seed(seed, ["jobs"])
    assert outcome.failure == ""
    assert outcome.counts["purges refused for lack of space"] > 0


def _cut_workers_off(monkeypatch: pytest.MonkeyPatch) -> None:
    """Few drawn runs have a worker that is cut off beyond its lease with a write in hand."""
    swarm = Swarm(nodes=1, fault_ms=3_000.0, drift=(1.0,), clients=0, history_revisions=2_000)
    manners = ProcessBehaviour(players=3, ttl_ms=300, think_ms=40.0)
    cuts = tuple(Fault(300.0 + 400 * n, ClientCut(n % 3, 600.0)) for n in range(6))
    monkeypatch.setattr(
        campaign, "draw_run", lambda seed, parts: campaign.Run(swarm, cuts, manners, parts)
    )


def test_a_verdict_that_is_not_fenced_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def end(*args: Any) -> PendingTxn:
        return PendingTxn((), end_held(*args).ops)

    def end_rows(*args: Any) -> ForEach:
        honest: Any = end_many(*args)  # a row is fenced by the key in its first column
        honest = honest if isinstance(honest, ForEach) else honest.success[0]
        columns = (Column(b"never/", delete=True), *honest.columns)
        return ForEach(columns, honest.items, (0,) * len(honest.items))

    monkeypatch.setattr(settlement, "end_held", end)
    monkeypatch.setattr(committer, "end_many", end_rows)
    _cut_workers_off(monkeypatch)
    _notices("Violation: revision", "jobs", 13)


@pytest.mark.campaign
def test_a_steward_that_does_not_count_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    for counting in ("promise", "occupy"):
        monkeypatch.setattr(AdmittedJobs, counting, lambda *_: None)
    _notices("one too many under", "limited jobs", 8)


@pytest.mark.campaign
def test_steward_that_acts_too_early_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    honest = DueChore.__init__

    def hurry(self: DueChore, timer: Any) -> None:
        honest(self, SkewedTimer(timer, 2_000))

    monkeypatch.setattr(DueChore, "__init__", hurry)
    _notices("in line at", "jobs", 8)


@pytest.mark.campaign
def test_steward_that_forgets_its_next_check_is_detected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def forget(self: WorkQueue, times: Mapping[str, int]) -> None:
        """Look when something happens only."""

    monkeypatch.setattr(WorkQueue, "call_at", forget)
    _notices("still wait", "limited jobs", 12)


@pytest.mark.campaign
def test_an_enqueuer_that_repeats_what_is_in_doubt_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    honest = coord.workers.jobs.operations.enqueue.enqueue

    async def repeat(*args: Any) -> JobId:
        while True:
            try:
                return await honest(*args)
            except MaybeDone:
                continue

    monkeypatch.setattr(coord.workers.jobs.operations.enqueue, "enqueue", repeat)
    _notices("was made twice", "jobs", 20)


def test_durable_functions_keep_their_promises() -> None:
    outcome = run_seed(10, ["durable functions"])
    assert outcome.failure == ""
    assert outcome.counts["durable functions: functions that returned"] > 0


def _forgetting_steps(
    self: Replay, key: str, value: bytes, honest: Any = Replay._restore_key
) -> bool:
    """Lose a result in the first replay, and the rule that would suspend the job for that."""
    if key.endswith("/0/act#1") and self.run.link.job.snoozes == 1:
        vars(self.run.rule)["check"] = lambda *_: None
        record = decode_record(value)
        assert record is not None
        value = encode_record(msgspec.structs.replace(record, status=Status.WAITING, attempts=0))
    return bool(honest(self, key, value))


async def _no_notes(*_: object) -> dict[int, str]:
    return {}


async def _never(*_: object) -> None:
    """Wake nobody."""


@pytest.mark.campaign
@pytest.mark.timeout(2400)  # about one seed in thirty loses a claim just after an enqueue
@pytest.mark.parametrize(
    ("owner", "name", "mistake", "said"),
    [
        (Replay, "_restore_key", _forgetting_steps, "ran again"),
        (
            recorder,
            "_build_claim_guard",
            lambda held: ops.missing(b"nothing"),
            "recorded without a claim",
        ),
        (recorder.Recorder, "_read_enqueued_ids", _no_notes, "was made twice"),
        (_Waker, "_wait_for_awaited_jobs", _never, "still wait"),
        (FlowKeys, "build_delete_ops", lambda keys, **_: (), "has ended, and has left"),
    ],
    ids=["steps", "fence", "notes", "waker", "keys"],
)
def test_a_mistake_in_durable_functions_is_noticed(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, mistake: Any, said: str
) -> None:
    _cut_workers_off(monkeypatch)
    with monkeypatch.context() as planted:
        planted.setattr(owner, name, mistake)
        found = _notices(said, "durable functions", 250)
    assert run_seed(found, ["durable functions"]).failure == ""
