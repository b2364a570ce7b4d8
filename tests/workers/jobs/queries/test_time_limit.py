"""Waits of the job framework that take a time limit."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from coord.testing.local import LocalCluster, in_loop
from coord.workers.gates.conditions import Signal
from coord.workers.gates.gate import Gate
from coord.workers.gates.store import GateStore
from coord.workers.jobs.queries.waits import time_limit
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore


async def _gate() -> tuple[Callable[[float], Awaitable[object]], str]:
    gates = GateStore(LocalCluster().client())
    await gates.set(Gate("release", Signal("go")))
    return lambda limit_s: gates.wait("release", timeout=limit_s), "gate release has not opened"


async def _pipeline() -> tuple[Callable[[float], Awaitable[object]], str]:
    pipelines = PipelineStore(LocalCluster().client())
    made = await pipelines.start(Pipeline("p", (Stage("s", (JobTemplate("f"),)),)))
    return (
        lambda limit_s: pipelines.wait(made, timeout=limit_s),
        f"pipeline {made} has not ended",
    )


@pytest.mark.parametrize("made", [_gate, _pipeline])
@in_loop
async def test_a_wait_ends_in_time_and_says_what_has_not_happened(
    made: Callable[[], Awaitable[tuple[Callable[[float], Awaitable[object]], str]]],
) -> None:
    wait, late = await made()
    with pytest.raises(TimeoutError) as raised:
        await wait(0.01)
    assert str(raised.value) == f"{late} after 0.01 s"


@in_loop
async def test_a_timeout_within_the_block_is_not_taken_for_its_own() -> None:
    with pytest.raises(TimeoutError, match="another"):
        async with time_limit(60.0, "late"):
            raise TimeoutError("another")


@in_loop
async def test_without_a_limit_the_block_takes_its_time() -> None:
    async with time_limit(None, "late"):
        await asyncio.sleep(0)
