"""`before_enqueue` sees each job, whatever makes it."""

from datetime import timedelta

import attrs
import pytest

from coord.workers import (
    ForEach,
    Hooks,
    Pipeline,
    Stage,
    State,
    template,
)
from coord.workers.functions.call import Call
from coord.workers.schedules.schedule import Every, Schedule
from coord.workers.testing.kit import Kit
from tests.workers.pipelines.shop import Shop


class Traced(Hooks):
    def before_enqueue(self, call: Call[object]) -> Call[object]:
        tags = (*call.options.tags, "traced")
        return attrs.evolve(call, options=attrs.evolve(call.options, tags=tags))


class Guard(Hooks):
    def __init__(self, *barred: str) -> None:
        self.barred = barred
        self.seen: list[object] = []

    def before_enqueue(self, call: Call[object]) -> Call[object]:
        self.seen.append(call.args["word"])
        if call.args["word"] in self.barred:
            raise PermissionError("barred")
        return call


def _fan_out(shop: Shop) -> Pipeline:
    each = Stage("each", for_each=ForEach("load", template(shop.step), "word"))
    return Pipeline("p", (shop.stage("load", feeds=("fed",)), Stage("fed", after=("load",)), each))


def test_listed_spawned_and_templated_jobs_are_each_seen_whole_and_traced() -> None:
    guard = Guard()
    shop = Shop([guard, Traced()])
    with Kit(shop.app) as kit:
        shop.states(kit.pipelines.start(_fan_out(shop)))
        assert {found.tags for found in kit.jobs()} == {("traced",)}
    assert guard.seen == ["load", "load adds", "LOAD"]
    assert set(shop.tags.values()) == {("traced",)}


def test_a_hook_refuses_a_pipeline_or_schedule_before_anything_is_stored() -> None:
    shop = Shop([Guard("load")])
    with Kit(shop.app) as kit:
        with pytest.raises(PermissionError):
            shop.app.pipelines.start(_fan_out(shop))
        for what in (shop.step.call("load"), _fan_out(shop)):
            with pytest.raises(PermissionError):
                shop.app.schedule("s", "@daily", what)
        assert not kit.pipelines.list()
        assert not kit.schedules.list()


@pytest.mark.parametrize("word", ["load", "LOAD"])
def test_a_job_that_the_application_never_saw_is_refused_on_its_worker(word: str) -> None:
    shop = Shop([Guard(word)])
    with Kit(shop.app) as kit:
        kit.schedules.set(Schedule.of_pipeline("s", _fan_out(shop), Every(interval_ms=60_000)))
        kit.advance(minutes=1)
        (dead,) = kit.jobs(state=State.DEAD)
    assert word not in shop.ran
    assert dead.job is not None
    assert dead.job.history[0].cause.startswith("refused by before_enqueue: PermissionError")


def test_each_job_of_a_schedule_is_seen() -> None:
    guard = Guard()
    shop = Shop([guard, Traced()])
    with Kit(shop.app) as kit:
        shop.app.schedule("s", timedelta(minutes=1), shop.step.call("tick"))
        kit.advance(minutes=2)
        guard.barred = ("tick",)
        kit.advance(minutes=1)
    assert (len(guard.seen), len(shop.ran)) == (4, 2)
    assert shop.tags["tick"] == ("traced", "schedule:s", "due:2026-01-01T00:02:00Z")
