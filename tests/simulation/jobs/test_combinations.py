"""A few seeds of combined features; `make sim-combinations` runs thousands."""

import os
import subprocess
import sys
from collections import Counter

import pytest
from click.testing import CliRunner

from coord.workers.jobs.operations import old_children
from coord.workers.worker.claiming.claimer import JobClaimer
from simulation.cluster.violation import Violation
from simulation.jobs.combinations import __main__ as command
from simulation.jobs.combinations.coverage import pair_name, table, uncovered
from simulation.jobs.combinations.features import REFUSED, JobFeature, Pair, check_refused
from simulation.jobs.combinations.plan import draw_plan
from simulation.jobs.combinations.run import run_seed
from tests.seeds import find_seed


@pytest.fixture(scope="module")
def outcomes():
    """The outcomes of the first seeds, by seed."""
    return {seed: run_seed(seed) for seed in range(8)}


def test_a_few_seeds_keep_every_promise(outcomes) -> None:
    totals: Counter[str] = Counter()
    for seed, outcome in outcomes.items():
        assert outcome.failure == "", f"seed {seed}"
        totals.update(outcome.counts)
    assert totals["jobs made"] > 100
    assert any(count for what, count in totals.items() if what.startswith("jobs that wait for"))
    assert len(uncovered(totals)) < len(uncovered({})) / 2


@pytest.mark.parametrize(
    "seed",
    [
        1642,
        1781,
        2251,
        2621,
        2872,
        3411,
        5019,  # a call is given the running job of a stage that holds its unique key
        5131,  # the job of a stage waits for the key of a job behind a closed gate
        710132,  # a function waits for the replacement of its debounced child
        710289,  # a cancellation follows a debounced job to its replacement
        881024,  # a scheduled function keeps its key while it waits for a signal
        881032,  # a task of a chore gets no answer from the cluster
        881041,  # the spawned job of a run meets its deadline while there is no steward
        881188,  # the debounced spawn of a run replaces an older job, which then expires
        9120004,  # a claim fails while a job runs that another worker had left
        57901063,
        319046234,
        320310136,
        430353553,
        469641827,
        469641999,
        378740297,  # a scheduled job waits for a durable function with its debounce key
        868714822,  # a replaced pipeline gives way to a backfill
        868714935,  # a replaced pipeline waits for a person
        868715023,  # a merged run meets the deadline of an earlier time
        868715474,  # a replaced pipeline gives way to the next scheduled time
        868715573,  # a durable function loses an attempt, and is undone
        868715674,  # a scheduled job waits for the key of a sleeping function
        426343560,  # a job has lent its key to a stage's function, which waits for a signal
        426344326,  # a job is cancelled just after its success, which stops what it has spawned
        534138526,
        730103105,
        924460743,
    ],
)
def test_rare_outcomes_that_are_right_pass_the_checks(seed: int) -> None:
    assert run_seed(seed).failure == ""


@pytest.mark.parametrize(
    "seed",
    [
        5039,  # a parked debounced job is replaced twice, behind a durable function
        5062,  # it is replaced by a call with other limits, and keeps its ID
        5091,  # the job of a stage needs the unique key of a function whose child is behind it
    ],
)
def test_jobs_with_contested_keys_do_not_get_stuck(seed: int) -> None:
    assert run_seed(seed).failure == ""


@pytest.mark.campaign
def test_a_rerun_may_be_rejected_only_for_an_unfinished_child(monkeypatch):
    async def blames_parents(job_space, children, redone):
        return [old_children._ancestors_of(child)[0] for child in children]

    def shows_bug(seed):
        return "it is not an unfinished child job" in run_seed(seed).failure

    with monkeypatch.context() as patch:
        patch.setattr(old_children, "blocking_children", blames_parents)
        seed = find_seed(range(71, 400), shows_bug)
    assert run_seed(seed).failure == ""


def test_a_job_that_was_taken_and_then_cancelled_meets_its_start_deadline() -> None:
    assert run_seed(50260232).failure == ""


def test_a_debounced_job_can_be_replaced_while_a_worker_has_taken_its_left_entry() -> None:
    assert run_seed(732033).failure == ""


def test_a_spawn_is_delayed_only_briefly_for_a_stage_that_has_just_begun_to_wait() -> None:
    assert run_seed(89971722).failure == ""


def test_only_features_that_have_acted_are_counted(outcomes) -> None:
    drawn = acted = 0
    for seed, outcome in outcomes.items():
        features = draw_plan(seed).features
        counts = outcome.counts
        found = {each for each in JobFeature if counts.get(f"jobs with {each}")}
        assert found - {JobFeature.DELAY} <= set(features)  # debouncing delays jobs, too
        drawn, acted = drawn + len(features), acted + len(found)
    assert 0 < acted < drawn


@pytest.mark.parametrize("pair", REFUSED, ids=" + ".join)
def test_a_pair_that_makes_no_sense_is_refused(pair: Pair) -> None:
    check_refused(pair)
    assert pair not in uncovered({})
    assert f"refused when declared: {pair[0]} + {pair[1]}" in table({})


def test_a_pair_that_is_listed_as_refused_and_is_not_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pair = JobFeature.PRIORITY, JobFeature.DELAY
    monkeypatch.setitem(REFUSED, pair, lambda: None)
    with pytest.raises(Violation, match="priority with delay was not refused"):
        check_refused(pair)


def test_a_campaign_fails_if_a_pair_has_not_met(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("simulation.cluster.report._FULL_SEEDS", 1)
    monkeypatch.setattr(command, "_SEEDS_FOR_ALL_PAIRS", 1)
    observations = CliRunner().invoke(command.main, ["--seeds", "1", "--jobs", "1"])
    assert observations.exit_code == 1
    assert f"never happened: {pair_name(uncovered(run_seed(0).counts)[0])}" in observations.output
    assert "of 210 pairs" in observations.output


def test_a_failing_seed_is_printed_with_its_replay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(JobClaimer, "_build_demand", lambda *_, **__: 1 / 0)
    observations = CliRunner().invoke(command.main, ["--first", "3", "--seeds", "1", "--jobs", "1"])
    assert observations.exit_code == 1
    assert "replay: python -m simulation.jobs.combinations --seed 3 " in observations.output


@pytest.mark.integration
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_seed_gives_the_same_run_in_any_process(seed: int, outcomes) -> None:
    process = subprocess.run(
        [sys.executable, "-m", "simulation.jobs.combinations", "--seed", str(seed)],
        env=os.environ | {"PYTHONHASHSEED": str(seed)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert f"trace {outcomes[seed].trace}" in process.stdout
