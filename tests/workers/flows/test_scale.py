"""Ten thousand steps, children and sleepers, in a store at hand."""

from collections.abc import Iterator

import pytest

from coord.workers import App, AsyncFlow, Kit, State
from tests.workers.flows.test_steps import keys

pytestmark = pytest.mark.timeout(1_200)
MANY = 10_000
app = App()
runs: list[int] = []


@pytest.fixture
def kit() -> Iterator[Kit]:
    runs.clear()
    with Kit(app, check_flows=False, patience=600) as entered:
        yield entered


async def count(number: int) -> int:
    runs.append(number)
    return number


child = app.job(count)


@app.job
async def parent(flow: AsyncFlow) -> list[int]:
    handles = await app.enqueue_many_async(child.call(number) for number in range(MANY))
    return [each.result() async for each in app.results_async(handles)]


@app.job
async def long(flow: AsyncFlow) -> int:
    total = sum([await flow.step(count, number) for number in range(MANY)])
    await flow.sleep(seconds=1)
    return total


@app.job
async def sleeper(flow: AsyncFlow) -> None:
    await flow.sleep(days=1)


def test_children_run_once_and_their_parent_is_replayed_once(kit: Kit) -> None:
    handle = parent.enqueue()
    assert handle.result() == sorted(runs) == list(range(MANY))
    assert (handle.wait().snoozes, keys(kit)) == (1, [])


@pytest.mark.campaign
def test_steps_are_replayed_and_leave_no_key(kit: Kit) -> None:
    handle = long.enqueue()
    kit.run()
    kit.advance(seconds=1)
    assert (handle.result(), runs, keys(kit)) == (sum(range(MANY)), list(range(MANY)), [])


@pytest.mark.campaign
def test_sleepers_all_wake_and_leave_no_key(kit: Kit) -> None:
    app.enqueue_many([sleeper.call()] * MANY)
    kit.run()
    assert app.jobs.counts("default")[State.LATER] == MANY
    kit.advance(days=1)
    assert (app.jobs.counts("default")[State.DONE], keys(kit)) == (MANY, [])
