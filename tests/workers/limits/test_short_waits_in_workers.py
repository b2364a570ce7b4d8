"""On the real clock, a short backoff can pass while a worker records the failure."""

from itertools import pairwise

import msgspec
import pytest

from coord.testing.local import in_loop
from coord.workers import Limit, State, working
from coord.workers.jobs.job import Job
from coord.workers.limits.store import LimitStore
from tests.workers.flows.durable_app import AT_ONCE

pytestmark = pytest.mark.integration
APP = "tests.workers.limits.rated_app:app"


@pytest.mark.parametrize("name", ["plain", "step", "async_step"])
@in_loop
async def test_retries_are_as_far_apart_as_the_rate_demands(app, store, tmp_path, name):
    await LimitStore(store.client, store.places).set("api", Limit(rate=2))
    job = Job(name, {"path": str(tmp_path / "calls")}, limits=("api",), backoff=AT_ONCE)
    async with working(store.client, APP):
        outcome = await store.wait(await store.enqueue("default", job))
    times_s = msgspec.json.decode(outcome.result)
    assert [later - earlier > 0.2 for earlier, later in pairwise(times_s)] == [True, True]


@in_loop
async def test_a_retry_does_not_wait_for_a_running_step_that_needs_it(app, store):
    await LimitStore(store.client, store.places).set("api", Limit(rate=1, period="1h"))
    job = Job("dependent_steps", limits=("api",), backoff=AT_ONCE)
    async with working(store.client, APP):
        outcome = await store.wait(await store.enqueue("default", job))
    assert outcome.state is State.DONE
