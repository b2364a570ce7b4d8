"""UUIDs and random numbers that a step was given keep their values, or the job is suspended."""

import pytest

from tests.workers.flows.releases import Releases


@pytest.mark.parametrize(
    "draw", ["flow.uuid()", "flow.random.random()", "rng.sample(range(99), 5)"]
)
@pytest.mark.parametrize(
    ("names", "continues"),
    [("ab", True), ("abc", True), ("b", False), ("ba", False), ("cab", False)],
)
def test_a_shifted_draw_suspends(
    releases: Releases, draw: str, names: str, continues: bool
) -> None:
    for each in ("ab", names):
        draws = "".join(f"{name} = {draw}\n" for name in each)
        releases.deploy(f"rng = flow.random\n{draws}flow.step(did, str(b)); flow.wait('go')")
    assert ("different arguments" not in releases.suspension) == continues
    assert len(releases.effects) == 1


def test_the_numbers_are_those_of_an_ordinary_generator(releases: Releases) -> None:
    releases.deploy("""
        import random
        flow.random.seed(7)
        for each in (flow.random, random.Random(7)):
            did((each.randbytes(1_301), each.gauss(), each.choice('abc'), each.getrandbits(0)))
    """)
    assert releases.effects[0] == releases.effects[1]
