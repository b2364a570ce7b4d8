"""Members catch up in both ways, and the simulator finds bugs that are planted there."""

import attrs

from coord.node.state.applier import Applier
from coord.wal.old_entries import _Cursor
from simulation.cluster.campaign import draw_run, run_seed
from simulation.cluster.scenarios import overload
from tests.seeds import find_seed


def test_members_catch_up_in_both_ways_while_kept_files_are_damaged():
    def has_everything(seed):
        outcome = run_seed(seed, kind="absence")
        assert outcome.failure == ""
        events = ("entries sent from disk", "snapshots installed", "kept segments damaged")
        return all(outcome.counts[event] for event in events)

    find_seed(range(40), has_everything)


def test_sending_replaced_entries_is_noticed(monkeypatch):
    commit_to = _Cursor.commit_to
    monkeypatch.setattr(_Cursor, "commit_to", lambda cursor, _: commit_to(cursor, 2**63))
    find_seed(range(60), lambda seed: "replaced entry" in run_seed(seed, kind="absence").failure)


def test_a_replay_without_regard_for_memory_is_noticed(monkeypatch):
    monkeypatch.setattr(overload, "_LIMITED", attrs.evolve(overload._LIMITED, limit_bytes=215_000))

    def fails_only_with_the_bug(seed):
        with monkeypatch.context() as patch:
            patch.setattr(Applier, "is_catching_up", False)
            is_killed = "is killed" in run_seed(seed, kind="replay").failure
        return is_killed and not run_seed(seed, kind="replay").failure

    find_seed(range(30), fails_only_with_the_bug)


def test_a_follower_that_replays_during_its_own_snapshot_stays_within_its_limit():
    assert run_seed(5053, kind="backlog").failure == ""


def test_a_member_that_is_elected_during_its_replay_stays_within_its_limit(monkeypatch):
    two_restarts = draw_run(5053, kind="backlog")
    monkeypatch.setattr("simulation.cluster.campaign.draw_run", lambda *_, **__: two_restarts)
    assert run_seed(5062).failure == ""


def test_a_restarted_member_stays_within_its_limit_while_it_replays():
    assert run_seed(5071, kind="backlog").failure == ""
