"""The rule of admission holds for random limits, and mistakes in it are noticed."""

from typing import Any

import pytest
from click.testing import CliRunner

from coord.workers.limits import usage
from coord.workers.limits.chore import WorkQueue
from coord.workers.limits.lanes import Lanes
from coord.workers.limits.permits import Permits
from coord.workers.limits.usage import Usage, room_of
from simulation.cluster.violation import Violation
from simulation.jobs.fairness import main, run_seed

_wait, _begin_turn = Lanes._wait_for_limit, Lanes._begin_turn


def test_random_limits_waste_no_slot_and_starve_no_job() -> None:
    observations = CliRunner().invoke(main, ["--first", "4", "--seeds", "4"])
    assert observations.exit_code == 0, observations.output
    assert "waited for a reserved slot" in observations.output
    assert "slots passed on by the worker" in observations.output


def _nothing(*args: object, **options: object) -> None:
    """Leave it undone."""


def _reserve_at_once(self: Lanes, group: Any, full: Any) -> None:
    lane = group.lanes[0]
    _wait(self, group, full)
    self._reserve(lane, lane.limits)


def _stay_in_front(self: Lanes, lane: Any) -> None:
    if lane.group is None:
        _begin_turn(self, lane)
    else:
        self.wake(lane.group.at.name)


def _room_of_empty(rule: Any, admitted: int, bucket: Any) -> int | None:
    return room_of(rule, 0, bucket)


PLANTED = {
    "whoever waits reserves slots": (
        (Lanes, "_wait_for_limit", _reserve_at_once),
        "slots are idle",
        13,
    ),
    "nobody reserves a slot": ((Lanes, "_reserve", _nothing), "starves", 7),
    "a lane keeps its turn": ((Lanes, "_begin_turn", _stay_in_front), "out of turn", 4),
    "new tokens wake nobody": ((WorkQueue, "call_at", _nothing), "slots are idle", 6),
    "ended jobs stay counted": ((Usage, "release", _nothing), "slots are idle", 4),
    "admitted jobs are not counted": ((usage, "room_of", _room_of_empty), "one too many", 4),
    "a permit outlives a rival": ((Permits, "review", _nothing), "out of turn", 5),
}
"""For each mistake: the change, what is then said, and a seed that shows it."""


@pytest.mark.parametrize("mistake", PLANTED)
def test_a_planted_mistake_is_noticed(mistake: str, monkeypatch: pytest.MonkeyPatch) -> None:
    change, complaint, seed = PLANTED[mistake]
    monkeypatch.setattr(*change)
    with pytest.raises(Violation, match=complaint):
        list(map(run_seed, range(seed, seed + 20)))
