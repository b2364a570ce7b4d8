"""A short campaign: whole clusters, real clients, everything going wrong, nothing lost.

`make sim` runs the same over a thousand seeds.
"""

from collections import Counter
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from simulation.cluster.__main__ import main
from simulation.cluster.campaign import (
    SOMETIMES,
    Outcome,
    never_happened,
    run_campaign,
    run_seed,
)

_SEEDS = range(20)
_COMMON = {
    "calls",
    "commits",
    "elections",
    "snapshots saved",
    "repeats answered from the record",
    "unknown answers",
    "partitions",
    "crashes",
    "watch events",
    "watches ended by compaction",
    "leases expired",
    "jobs claimed",
    "jobs given back",
    "registers linearizable",
}
"""What even twenty seeds must have seen."""


@pytest.mark.timeout(600)  # a minute's work, on a machine that may be busy
def test_twenty_seeds_keep_every_promise() -> None:
    outcomes = list(run_campaign(_SEEDS, jobs=2))
    assert [outcome.failure for outcome in outcomes if outcome.failure] == []
    totals: Counter[str] = Counter()
    for outcome in outcomes:
        totals.update(outcome.counts)
    assert {name for name in _COMMON if totals[name] == 0} == set()
    assert totals["registers undecided"] <= totals["registers linearizable"] // 50


def test_coverage_events_are_counted() -> None:
    counted = run_seed(0).counts
    assert set(SOMETIMES) <= set(counted)


def test_a_campaign_in_which_something_never_happened_fails() -> None:
    totals = Counter(dict.fromkeys(SOMETIMES, 1))
    assert never_happened(totals) == []
    totals["elections"] = 0
    assert never_happened(totals) == ["elections"]


def test_the_command_repeats_one_seed() -> None:
    told = CliRunner().invoke(main, ["--seed", "31", "--plan"])
    assert told.exit_code == 0, told.output
    assert f"trace {run_seed(31).trace}" in told.output
    assert "Swarm(" in told.output


def test_the_command_names_failed_seeds_and_how_to_repeat_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def fail(seed: int, **_: object) -> Outcome:
        return Outcome(seed, "Violation: made up" if seed == 4 else "", {}, "", 0.0)

    monkeypatch.setattr("simulation.cluster.campaign.run_seed", fail)
    told = CliRunner().invoke(main, ["--seeds", "6", "--jobs", "1"])
    assert told.exit_code == 1
    assert "seed 4 FAILED: Violation: made up" in told.output
    assert "replay: python -m simulation.cluster --seed 4 --trace" in told.output


@pytest.mark.parametrize(("seeds", "expected"), [(2, [7, 8, 9]), (5, [7, 8, 9, 10, 11])])
def test_a_time_adds_seeds_but_never_removes_any(monkeypatch, seeds, expected):
    ran = []

    def run(seed, **_):
        ran.append(seed)
        return Outcome(seed, "", {}, "", 0.0)

    monkeypatch.setattr("simulation.cluster.campaign.run_seed", run)
    monkeypatch.setattr("simulation.seeds.time", SimpleNamespace(monotonic=lambda: len(ran)))
    told = CliRunner().invoke(main, f"--first 7 --seeds {seeds} --seconds 3 --jobs 1")
    assert (told.exit_code, ran) == (0, expected)


def test_sick_runs_have_their_faults_and_keep_every_promise() -> None:
    outcomes = list(run_campaign(range(6), jobs=1, sick=True))
    assert [outcome.failure for outcome in outcomes] == [""] * 6
    for name in ("full disks", "slow disks", "partitions", "files damaged"):
        assert sum(outcome.counts[name] for outcome in outcomes) > 0, name


def test_an_interrupted_campaign_resumes_and_still_lists_its_failures(monkeypatch, tmp_path):
    ran = []

    def run(seed, **_):
        ran.append(seed)
        if len(ran) == 4:
            raise KeyboardInterrupt
        return Outcome(seed, "two\nlines" if seed == 1 else "", {"calls": 1}, "", 0.0)

    monkeypatch.setattr("simulation.cluster.campaign.run_seed", run)
    file = tmp_path / "checkpoint"
    command = ["--seeds", "5", "--jobs", "1", "--checkpoint", str(file)]
    CliRunner().invoke(main, command)
    file.write_bytes(file.read_bytes() + b'{"seed":3,"fai')
    for _ in range(2):
        told = CliRunner().invoke(main, command)
        assert ran == [0, 1, 2, 3, 3, 4]
        assert told.exit_code == 1
        assert " 5  calls" in told.output
        assert "--seed 1 --trace" in told.output


def test_a_checkpoint_of_other_runs_is_refused_and_kept(tmp_path):
    file = tmp_path / "checkpoint"
    command = ["--seeds", "0", "--jobs", "1", "--checkpoint", str(file)]
    assert CliRunner().invoke(main, command).exit_code == 0
    before = file.read_bytes()
    told = CliRunner().invoke(main, [*command, "--kind", "long"])
    assert (told.exit_code, file.read_bytes()) == (2, before)
    assert "not a checkpoint of this code and this kind" in told.output


@pytest.mark.parametrize(("limit", "listed"), [("2", 2), ("0", 30)])
def test_a_campaign_continues_until_its_limit_of_failures(monkeypatch, limit, listed):
    monkeypatch.setattr(
        "simulation.cluster.campaign.run_seed", lambda n, **_: Outcome(n, "no", {}, "", 0.0)
    )
    told = CliRunner().invoke(main, ["--seeds", "30", "--jobs", "1", "--max-failures", limit])
    assert told.output.count("replay:") == listed
