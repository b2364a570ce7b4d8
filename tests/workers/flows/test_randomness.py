"""UUIDs and random numbers keep their values across releases, or the job is suspended."""

import pytest

from tests.workers.flows.releases import Releases

each_draw = pytest.mark.parametrize(
    "draw", ["flow.uuid()", "flow.random.random()", "rng.sample(range(99), 5)"]
)


def body(draw: str, names: str) -> str:
    """Return code that draws into some variables, and shows their values at each replay."""
    lines = [f"{name} = {draw}" for name in names]
    shown = ", ".join(f"{name}={name}" for name in names)
    return "\n".join(["rng = flow.random", *lines, f"did(dict({shown})); flow.wait('go')"])


@pytest.mark.parametrize("draw", ["flow.uuid()", "flow.random.random()", "rng.uniform(1, 2)"])
@pytest.mark.parametrize("names", ["b", "ba", "abc"])
def test_draws_keep_their_values(releases: Releases, draw: str, names: str) -> None:
    releases.deploy(body(draw, "ab"))
    releases.deploy(body(draw, names))
    old, new = releases.effects
    assert old | new == new | old
    assert len(set(map(str, (old | new).values()))) == len(old | new)


@each_draw
def test_a_draw_before_an_older_one_gets_a_value_of_its_own(releases: Releases, draw: str) -> None:
    releases.deploy(body(draw, "a"))
    releases.deploy(body(draw, "ba"))
    assert "at shop2.py:9 is an added draw, or a changed line of" in releases.suspension
    releases.resolve("new")
    releases.go()
    old, new, again = releases.effects
    assert old["a"] == new["a"] != new["b"] == again["b"]


@each_draw
def test_a_changed_line_can_keep_its_value(releases: Releases, draw: str) -> None:
    releases.deploy(body(draw, "a"))
    releases.deploy(body(draw, "b"))
    releases.resolve("same")
    releases.go()
    old, new, again = releases.effects
    assert old["a"] == new["b"] == again["b"]


def test_a_busy_line_is_sampled_and_suspends_after_a_shift(releases: Releases) -> None:
    many = "did([flow.uuid() for _ in range(1024)]); flow.wait('go')"
    releases.deploy(f"first = flow.uuid()\n{many}")
    assert len(releases.records) == 1 + 16 + 6 + 1
    releases.deploy(many)
    assert "would draw other values than before" in releases.suspension
    releases.deploy(f"first = flow.uuid()\n{many}")
    assert releases.effects[0] == releases.effects[1]


def test_the_numbers_are_those_of_an_ordinary_generator(releases: Releases) -> None:
    releases.deploy("""
        import random
        flow.random.seed(7)
        for each in (flow.random, random.Random(7)):
            did((each.randbytes(1_301), each.gauss(), each.choice('abc'), each.getrandbits(0)))
    """)
    assert releases.effects[0] == releases.effects[1]


IN_TASK = """
    async def inner():
        return {draw}
    a = await asyncio.create_task(inner())
"""


@pytest.mark.parametrize("draw", ["flow.uuid()", "flow.random.random()"])
@pytest.mark.parametrize("rest", ["await flow.wait('go')", "await asyncio.gather(flow.wait('go'))"])
def test_a_draw_that_moves_into_a_task_suspends(releases: Releases, draw: str, rest: str) -> None:
    old = f"a = {draw}\ndid(a); {rest}; return str(a)"
    releases.deploy(old)
    for _ in range(2):
        releases.deploy(f"{IN_TASK.format(draw=draw)}    {rest}; return str(a)")
        assert "may have moved here from the task of" in releases.suspension
    releases.deploy(old)
    releases.go()
    assert releases.handle.result() == str(releases.effects[0])


def test_a_moved_draw_is_returned_only_after_a_decision(releases: Releases) -> None:
    releases.deploy("a = did(flow.uuid())\nawait flow.wait('go')")
    releases.deploy(IN_TASK.format(draw="flow.uuid()") + "    return str(a)")
    releases.resolve("new")
    assert releases.handle.result() != str(releases.effects[0])


def test_a_task_with_a_draw_can_be_added(releases: Releases) -> None:
    old = "    b = did(flow.uuid())\n    await flow.wait('go')"
    releases.deploy(old)
    releases.deploy(IN_TASK.format(draw="flow.uuid()") + old)
    assert (releases.suspension, releases.effects[0]) == ("", releases.effects[1])
