"""Loops keep the journal short, nest, and never repeat a step."""

import pytest

from coord.workers import State
from tests.workers.flows.releases import Releases

POLL = """
def poll(flow, month):
    def each(flow, nth):
        if nth == 2: return Done()
        flow.step(ask, flow, month, nth); flow.sleep(seconds=1)
        return nth + 1
    flow.repeat(each, 0)
def ask(flow, *what): did((what, flow.key))
"""
NESTED = {
    "in a helper": """
        def each(flow, month):
            if month == 3: return Done()
            flow.step(ask, flow, month); poll(flow, month)
            return month + 1
        flow.repeat(each, 0)
    """,
    "mixed": "for month in flow.loop(range(3)): flow.step(ask, flow, month); poll(flow, month)",
    "async with break": """
        async for month in flow.loop([0, 1, 2]):
            await flow.step(ask, flow, month)
            async for nth in flow.loop():
                async with asyncio.timeout(600):
                    await flow.step(ask, flow, month, nth); await flow.sleep(seconds=1)
                if nth == 1: break
    """,
}


@pytest.mark.parametrize("form", NESTED)
def test_nested_loops_run_each_step_once_with_its_own_key(releases: Releases, form: str) -> None:
    releases.deploy(NESTED[form], POLL)
    releases.kit.advance(seconds=5)
    assert len(releases.records) <= 6
    releases.kit.advance(seconds=1)
    calls, keys = zip(*releases.effects, strict=True)
    assert list(calls) == [(month, *nth) for month in range(3) for nth in ((), (0,), (1,))]
    assert (releases.state, len(set(keys))) == (State.DONE, 9)


def test_the_state_of_a_loop_survives_replays(releases: Releases) -> None:
    releases.deploy("""
        loop = flow.loop({'b', 'c', 'a'}, state='')
        for letter in loop:
            loop.state += flow.step(did, letter); flow.sleep(seconds=1)
        flow.sleep(seconds=1)
        return loop.state
    """)
    releases.kit.advance(seconds=4)
    assert (releases.handle.result(), releases.effects) == ("abc", list("abc"))


@pytest.mark.parametrize("adding", ["all += [x]", "all.append(x)", "all = all + [x]", "all[:] = x"])
def test_a_variable_that_a_replay_would_lose_is_refused(releases: Releases, adding: str) -> None:
    releases.deploy(
        f"all = []\nfor x in flow.loop('ab'): flow.step(did, x); {adding}", max_attempts=1
    )
    assert "shop.py:9 leaves in `all`" in releases.handle.wait().cause
    assert releases.effects == []


@pytest.mark.parametrize(
    ("loop", "problem"),
    [
        ("x in flow.loop('bac'): flow.wait('go')", "different items"),
        ("x in flow.loop('abc'): flow.step(did, x)", "comes before the recorded @wait.go"),
        ("renamed in flow.loop('abc'): flow.wait('go')", ""),
    ],
)
def test_a_loop_does_not_get_the_position_of_another(
    releases: Releases, loop: str, problem: str
) -> None:
    releases.deploy("for x in flow.loop('abc'): flow.wait('go')")
    releases.go()
    releases.deploy(f"for {loop}")
    assert problem in releases.suspension if problem else not releases.suspension
    assert releases.effects == []


@pytest.mark.parametrize("round_", ["if x == 'a': last = x", "flow.step(did, last); last = x"])
def test_a_variable_from_an_earlier_round_is_refused(releases: Releases, round_: str) -> None:
    releases.deploy(
        f"last = ''\nfor x in flow.loop('ab'):\n  {round_}\nreturn last", max_attempts=1
    )
    assert "shop.py:10 leaves in `last`" in releases.handle.wait().cause


def test_the_variables_of_the_last_round_outlive_the_loop(releases: Releases) -> None:
    releases.deploy("""
        found = None
        for x in flow.loop('abc'):
            last = flow.step(did, x); flow.sleep(seconds=1)
            if last == 'z': found = x; break
        flow.sleep(seconds=2)
        return found, last, x
    """)
    releases.kit.advance(seconds=5)
    assert (releases.handle.result(), releases.effects) == ([None, "c", "c"], list("abc"))


def test_a_loop_that_has_grown_does_not_repeat_what_came_after_it(releases: Releases) -> None:
    for rounds in (2, 3):
        after = "flow.step(did, 'closed'); flow.wait('go')"
        releases.deploy(f"for x in flow.loop(range({rounds})): flow.step(did, x)\n{after}")
    assert "has skipped the recorded did: see did#2" in releases.suspension
    assert releases.effects == [0, 1, "closed"]


def test_the_state_keeps_the_behaviour_of_its_mappings(releases: Releases) -> None:
    releases.deploy("""
        from collections import Counter, defaultdict
        loop = flow.loop(range(3), state=(Counter(), defaultdict(list)))
        for number in loop:
            loop.state[0].update(calls=2)
            loop.state[1][str(number % 2)].append(number)
            flow.sleep(hours=1)
        return loop.state
    """)
    releases.kit.advance(hours=3)
    assert releases.handle.result() == [{"calls": 6}, {"0": [0, 2], "1": [1]}]
