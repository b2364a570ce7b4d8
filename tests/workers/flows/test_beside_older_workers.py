"""Beside a worker of format level 1, a journal gets no newer field, and no mistake undoes work."""

import msgspec
import pytest

from coord.workers import State
from coord.workers.flows.records import POSITIONS
from coord.workers.flows.replay.loops import Progress
from coord.workers.jobs.fields.stored_fields import level_of
from coord.workers.jobs.fleet.format_level import FormatLevel
from tests.workers.flows.releases import Releases


@pytest.fixture(autouse=True)
def levels(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    reached = [1]

    async def is_reached(_: object, level: int) -> bool:
        return level in reached

    monkeypatch.setattr(FormatLevel, "is_reached", is_reached)
    return reached


def highest(releases: Releases) -> int:
    return max(map(level_of, releases.records.values()))


COPY = "def copy(flow): did(flow.position); flow.checkpoint(1); raise OSError"


def test_a_step_starts_from_its_beginning_and_uses_up_its_attempts(
    releases: Releases, caplog: pytest.LogCaptureFixture
) -> None:
    releases.deploy("flow.step(copy, flow)", COPY, max_attempts=3)
    assert highest(releases) == 1
    releases.kit.advance(minutes=1)
    assert (releases.handle.wait().state, releases.effects) == (State.DEAD, [None] * 3)
    assert "its checkpoints need format level 2" in caplog.text


def test_checkpoints_are_kept_once_the_level_has_risen(
    releases: Releases, levels: list[int]
) -> None:
    releases.deploy("flow.step(copy, flow)", COPY, max_attempts=3)
    levels.append(2)
    releases.kit.advance(minutes=1)
    assert (releases.handle.wait().state, releases.effects) == (State.DEAD, [None, None, 1, 1])


def test_a_mistake_undoes_nothing_at_either_level(releases: Releases, levels: list[int]) -> None:
    body = """
        flow.undo(did, 'refunded')
        try: flow.step(ship)
        except KeyError: flow.wait('go'); raise
    """
    releases.deploy(body, "def ship(): {}['zip']", max_attempts=1)
    assert (highest(releases), releases.suspension) == (1, "")
    levels.append(2)
    releases.go()
    releases.kit.advance(minutes=10)
    assert ("KeyError" in releases.suspension, releases.effects) == (True, [])


def test_a_call_after_save_suspends(releases: Releases) -> None:
    releases.deploy("""
        page = flow.saved(0)
        while page < 2:
            flow.step(did, page)
            page = flow.save(page + 1)
            flow.sleep(seconds=1)
    """)
    hint = releases.records[f"{POSITIONS}1"].hint
    assert level_of(msgspec.msgpack.decode(hint, type=Progress)) == 1
    releases.kit.advance(seconds=2)
    assert ("@sleep#1" in releases.suspension, releases.effects) == (True, [0])
