"""A repair that restarts a stage keeps the error and the log of its failed job."""

from itertools import groupby

import pytest
from msgspec.structs import replace

from coord.recipes.parts.interfaces import next_batch
from coord.workers import NoRetry, PipelineBuilder, State, all_done
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import encode_outcome
from simulation.jobs.job_rules import JobRules
from tests.workers.pipelines.sales import doctor, march


def test_a_repair_on_corrected_input_keeps_the_failure(sales):
    app = sales.app

    @app.job(name="build", result_ttl=0)
    def build() -> None:
        if sales.files[march(1), "north"] > 100:
            raise NoRetry("\x1b[31mFailure\x1b[0m in test range")

    night = PipelineBuilder("nightly")
    night.stage(build, gate=all_done("uploads", 1))()
    app.schedule("nightly", "30 23 1 * *", night.build())
    sales.send(1, north=999)
    sales.kit.advance(hours=4)
    assert sales.last_run.error.endswith("Failure in test range")
    (dead,) = sales.kit.jobs("default", State.DEAD)
    # The kit captures no output, so the log is added as a real worker would have stored it.
    outcome = replace(app.jobs.find(dead.id).ending, log="row 17 is out of range")
    sales.kit.client.put(
        app.places.queue("default").done + dead.id.item.encode(), encode_outcome(outcome)
    )
    sales.send(1, north=1)
    app.schedules.run("nightly", due=march(1))
    sales.kit.advance(days=6)

    assert sales.last_run.state == "done"
    failures = app.pipelines.explain(sales.last_run.id).stage("build").earlier_failures
    assert failures[dead.id].endswith("Failure in test range")
    assert sales.kit.client.get(
        f"coord/pipeline/jobs/{sales.last_run.id}/:failed/build/{dead.id}"
    ).kvs
    assert "row 17" in app.jobs.find(dead.id).ending.log
    assert doctor(sales.kit, "queue") == []
    with pytest.raises(NotReplayable):
        app.jobs.replay(dead.id)
    sales.kit.advance(days=4)
    assert app.jobs.find(dead.id) is None


def test_keeping_a_failure_obeys_the_rules_of_the_simulator(sales):
    async def check_history():
        client = sales.kit._world.client
        last = (await client.put("coord/end", "")).revision
        async with client.watch("coord/", prefix=True, start_revision=1) as watch:
            while rules.revision < last:
                batch = await next_batch(watch)
                for _, events in groupby(batch.events, lambda event: event.kv.mod_revision):
                    rules.feed(events)

    sales.kit.fail_next("scan", NoRetry("a bad file"))
    sales.send(1, north=1, south=1)
    sales.kit.advance(hours=4)
    sales.app.pipelines.retry(sales.last_run.id, "scan", again=True)
    sales.kit.run()
    rules = JobRules(sales.app.places)
    sales.kit._wait_for(check_history())
    assert rules.counts()[State.CANCELLED] == 1
