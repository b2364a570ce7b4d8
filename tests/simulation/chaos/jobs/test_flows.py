"""The durable functions of the fault test pass its checks, and a wrong result does not."""

from itertools import groupby
from pathlib import Path

import pytest

from coord.protocol.model import Event
from coord.workers import Kit
from simulation.chaos.jobs import jobs
from simulation.chaos.jobs.checks import check_flows, read_effects
from simulation.jobs.flow_rules import FlowRules
from simulation.jobs.job_rules import JobRules


def test_results_are_compared_with_the_records(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(jobs.EFFECTS, str(tmp_path / "effects"))
    app, events, end = jobs.durable_app, list[Event](), b"coord/end"

    async def read_all() -> None:
        client = (await app.store()).client
        async with client.watch(app.places.space, prefix=True, start_revision=1) as watch:
            async for batch in watch:
                events.extend(batch.events)
                if events[-1].kv.key == end:
                    return

    with Kit(app, patience=60) as kit:
        handles = [jobs.durable.enqueue(1), jobs.durable_tasks.enqueue(2)]
        handles[0].signal("number", 1)
        kit.advance(seconds=jobs.SIGNAL_S + 1)
        assert [handle.result()[0] for handle in handles] == [1, 2]
        kit.client.put(end)
        app.wait(read_all())
    rules, flows = JobRules(app.places), FlowRules(app.places)
    for _, together in groupby(events, key=lambda event: event.kv.mod_revision):
        rules.feed(some := list(together))
        flows.feed(some)
    effects = read_effects(tmp_path / "effects")
    counts, wrong = check_flows(rules.jobs, flows, effects)
    assert (wrong, counts["durable: functions that returned"]) == ([], 2)
    flows.results[handles[0].id].pop(0)
    assert len(check_flows(rules.jobs, flows, effects)[1]) == 1
