"""A short campaign over the recipes, and its command; `make sim-recipes` runs hundreds of seeds."""

import os
import subprocess
import sys
from collections import Counter

import pytest
from click.testing import CliRunner

from simulation.cluster.campaign import Outcome
from simulation.recipes import partitions
from simulation.recipes.__main__ import main
from simulation.recipes.campaign import never_happened, parts_named, run_campaign, run_seed
from simulation.recipes.workloads import Part

_SEEDS = (0, 1, 3, 5, 9)  # quick ones
_PRINT_TRACES = """
import itertools
from simulation.recipes.campaign import PARTS, run_seed
for part, seed in zip(PARTS, itertools.cycle((3, 9, 10))):  # quick ones
    print(part.name, run_seed(seed, (part,)).trace)
"""


def test_a_few_seeds_keep_every_promise() -> None:
    outcomes = list(run_campaign(_SEEDS, jobs=2))
    assert [outcome.failure for outcome in outcomes if outcome.failure] == []
    totals: Counter[str] = Counter()
    for outcome in outcomes:
        totals.update(outcome.counts)
    common = {
        "elections", "crashes", "partitions", "sessions lost by expiry", "processes killed",
        "processes stopped", "guarded writes accepted", "waits cancelled", "told MaybeDone",
    }  # fmt: skip
    assert {name for name in common if totals[name] == 0} == set()


def test_nobody_waits_for_a_build_that_was_only_attempted():
    assert run_seed(1, parts_named(["build"])).failure == ""


def test_a_seed_gives_the_same_run_each_time() -> None:
    first, second = run_seed(5), run_seed(5)
    assert first.trace == second.trace
    assert first.counts == second.counts
    assert run_seed(0).trace != first.trace


@pytest.mark.campaign
@pytest.mark.timeout(900)
def test_two_processes_with_different_hash_seeds_see_the_same_runs() -> None:
    assert _traces(hash_seed=1) == _traces(hash_seed=2)


def _traces(hash_seed: int) -> list[str]:
    observations = subprocess.run(
        [sys.executable, "-c", _PRINT_TRACES],
        env={**os.environ, "PYTHONHASHSEED": str(hash_seed)},
        capture_output=True,
        text=True,
        check=True,
    )
    return observations.stdout.splitlines()


@pytest.mark.campaign
def test_items_are_divided_even_if_all_members_start_after_the_end():
    async def start_after_the_end(actor):
        await actor.until(actor.is_over)
        await partitions.belong(actor)

    programs = (("change", partitions.change, 0, 1), ("belong", start_after_the_end, 1, 1))
    outcome = run_seed(3, (Part("division", programs, partitions.check_division),))
    assert outcome.failure == ""
    assert outcome.counts["divisions complete"] == 1


def test_events_that_never_occurred_are_reported() -> None:
    assert never_happened(Counter({"kills": 3, "builds": 0})) == ["builds"]


def test_the_command_repeats_one_seed() -> None:
    observations = CliRunner().invoke(main, ["--seed", "0", "--plan"])
    assert observations.exit_code == 0, observations.output
    assert f"trace {run_seed(0).trace}" in observations.output
    assert "ProcessBehaviour(" in observations.output


def test_the_command_names_failed_seeds_and_how_to_repeat_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def fail(seed: int, names: object) -> Outcome:
        return Outcome(seed, "Violation: made up" if seed == 4 else "", {}, "", 0.0)

    monkeypatch.setattr("simulation.recipes.campaign.run_named", fail)
    observations = CliRunner().invoke(main, ["--seeds", "6", "--jobs", "1"])
    assert observations.exit_code == 1
    assert "seed 4 FAILED: Violation: made up" in observations.output
    assert "replay: python -m simulation.recipes --seed 4 --trace" in observations.output
