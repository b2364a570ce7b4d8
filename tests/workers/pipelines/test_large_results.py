"""One limit for a result, wherever its job stands."""

from typing import Any

import pytest

from coord.testing.local import in_loop
from coord.workers import (
    App,
    Pipeline,
    Size,
    Stage,
    State,
    listed,
)
from coord.workers.jobs.job import RESULT_BYTES_MAX, JobOutcome, encode_outcome
from coord.workers.testing.kit import Kit
from simulation.jobs.harness.pipeline_world import PipelineWorld

app = App()


@app.job
def scan(size: int, binary: bool = False, padding: str = "") -> Any:
    return bytes(size) if binary else "x" * size


@pytest.mark.parametrize("where", ["alone", "group", "pipeline"])
@pytest.mark.parametrize("binary", [False, True])
@pytest.mark.parametrize("beyond", [0, 1])
def test_the_limit_is_the_same_everywhere(where: str, binary: bool, beyond: int) -> None:
    size = (RESULT_BYTES_MAX // 4 * 3 - 5 if binary else RESULT_BYTES_MAX - 2) + beyond
    job = scan.options(group="g" if where == "group" else "", tags=("t" * 2000,))
    call = job.call(size, binary, "p" * 400_000)
    with Kit(app) as kit:
        kit.fail_next("scan", ValueError("e" * 1500))
        if where == "pipeline":
            made = kit.pipelines.start(Pipeline("p", (Stage("s", listed(call)),)))
        else:
            app.enqueue(call)
        kit.advance(seconds=5)
        (found,) = kit.jobs()
        if beyond:
            assert found.job is not None
            assert f"{RESULT_BYTES_MAX} are allowed" in found.job.history[-1].cause
            return
        assert len(app.handle(found.id).result()) == size
        if where == "pipeline":
            assert kit.pipelines.wait(made).state.value == "done"
            assert list(kit.pipelines.results(made, "s")) == [scan(size, binary)]


def test_more_large_results_than_one_answer_holds_are_read() -> None:
    with Kit(app) as kit:
        made = kit.pipelines.start(Pipeline("p", (Stage("s", listed(scan.call(900_000)) * 40),)))
        kit.pipelines.wait(made)
        assert sum(1 for _ in kit.pipelines.results(made, "s")) == 40


@in_loop
async def test_an_ending_written_ahead_of_a_verdict_that_never_came_does_not_count() -> None:
    world, jobs = PipelineWorld(), listed(scan.call(1))
    async with world.steward():
        made = await world.store.start(
            Pipeline("p", (Stage("a", jobs), Stage("b", jobs, gate=Size("a", 1))))
        )
        worker = await world.worker()
        (held,) = await world.take(worker)
        key = world.places.group_ended(held.job.group) + held.id.encode()
        await world.client.put(key, encode_outcome(JobOutcome(State.DONE, "scan")))
        assert await world.take(worker) == []
    async with world.steward():
        assert await world.take(worker) == []
        await worker.complete(held, "second")
        assert len(await world.take(worker)) == 1
    assert [each async for each in world.store.results(made, "a")] == ["second"]
