"""The log of a job that stores no outcome can be followed until the job has finished."""

import asyncio

import pytest

from coord.workers import Job, JobId, JobStore, State
from coord.workers.errors import UnknownJob
from coord.workers.jobs.logs import LAST_S, LogPiece, encode_piece, follow_log
from simulation.jobs.harness.job_world import JobWorld
from tests.workers.worker.running.test_hangs_and_stops import on_virtual_clock

SILENCE_S = 3 * LAST_S


async def _stay_silent() -> None:
    await asyncio.sleep(SILENCE_S)


async def _read_log(world: JobWorld, job_id: JobId) -> list[LogPiece]:
    store = JobStore(world.client, world.places, world.timer)
    return [piece async for piece in follow_log(store, job_id)]


@pytest.mark.parametrize("state", [State.DONE, State.DEAD])
@pytest.mark.parametrize("piece_count", [0, 2])
@on_virtual_clock
async def test_a_job_without_a_stored_outcome_is_followed_to_its_end(state, piece_count) -> None:
    world = JobWorld()
    job_id = await world.enqueue(Job("f", result_ttl_ms=0))
    follower = asyncio.create_task(_read_log(world, job_id))
    await _stay_silent()
    held = await world.claim()
    assert held is not None
    assert not follower.done()
    (request,) = (await world.client.get(world.places.log_wish(job_id), prefix=True)).kvs
    pieces = [LogPiece(1, "w", start, b"x") for start in range(piece_count)]
    for piece in pieces:
        await world.client.put(world.places.log_piece(request.key), encode_piece(piece))
        await _stay_silent()
    assert await world.end(held, state)
    assert await asyncio.wait_for(follower, SILENCE_S) == pieces


@on_virtual_clock
async def test_following_a_job_that_is_already_gone_fails() -> None:
    world = JobWorld()
    job_id = await world.enqueue(Job("f", result_ttl_ms=0))
    (held,) = await world.start_all()
    assert await world.end(held)
    with pytest.raises(UnknownJob):
        await _read_log(world, job_id)
