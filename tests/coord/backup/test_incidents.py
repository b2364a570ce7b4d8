"""Some seeds of the backup drill, and mistakes that it must notice."""

import pytest

from benchmarks.backup.backup_drill import run_incidents
from coord.backup.description import Listing
from coord.backup.follower import Follower
from tests.seeds import find_seed


def test_saved_data_is_restored_or_reported_as_lost():
    assert run_incidents(range(10)) == 0


def test_the_loss_of_the_snapshot_that_ended_an_alarm_is_reported():
    assert run_incidents(range(155, 156)) == 0


@pytest.mark.parametrize(
    ("owner", "name", "mistake"),
    [
        (Follower, "_damage", lambda *_: ""),
        (Listing, "reaches", lambda *_: True),
        (Listing, "fork", ""),
    ],
)
def test_a_planted_mistake_is_noticed(monkeypatch, owner, name, mistake):
    monkeypatch.setattr(owner, name, mistake)
    find_seed(range(60), lambda seed: run_incidents(range(seed, seed + 1)))
