"""Does the simulator notice when users may do more than they should?"""

import pytest

import coord.node.clients.guard
import coord.node.clients.streams
import coord.node.clients.write_authorizer
from simulation.cluster.campaign import draw_run, run_seed


def _first_failure(word: str, seeds: int = 60) -> str:
    """Return the first failure of a run with users that has the word in it."""
    for seed in range(seeds):
        if draw_run(seed, kind="long")[0].users:
            failure = run_seed(seed, packs=False, kind="long").failure
            if word in failure:
                return failure
    return ""


def test_writes_judged_by_rights_that_are_about_to_change_are_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(coord.node.clients.write_authorizer, "touches_system", lambda _op: False)
    assert "was carried out without" in _first_failure("users: ")


def test_watches_that_outlive_a_permission_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coord.node.clients.streams.Streams, "reauthorize", lambda _self: None)
    assert "a watch of" in _first_failure("users: ")


def test_reads_without_a_permission_check_are_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        coord.node.clients.guard.Guard, "authorize_reads", lambda _self, _route, ops, _store: ops
    )
    assert "was carried out without read" in _first_failure("users: ")


def test_permissions_that_are_never_revoked_are_detected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    follow = coord.node.clients.guard.Guard.follow

    def follow_once(self: coord.node.clients.guard.Guard, store: object) -> bool:
        return not self.policy.exists and follow(self, store)  # type: ignore[arg-type]

    monkeypatch.setattr(coord.node.clients.guard.Guard, "follow", follow_once)
    assert "users: " in _first_failure("users: ")
