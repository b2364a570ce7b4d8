"""Gates on jobs that wait, on drained queues and on pipelines, with the real worker and steward."""

from collections.abc import Iterator
from typing import Any

import pytest

from coord.errors import Misuse
from coord.workers import (
    AnyOf,
    Drained,
    Gate,
    Kit,
    Limit,
    Pipeline,
    PipelineDone,
    QueueSize,
    Signal,
    Stage,
    Time,
    Unique,
    UnknownPipeline,
    Waited,
)
from coord.workers.pipelines.spec import JobTemplate
from tests.workers.pipelines.shop import Shop

BATCHES = Gate("g", AnyOf((QueueSize("q", 5), Waited("q", for_ms=300_000))), "q", "empty")


@pytest.fixture
def shop() -> Shop:
    return Shop()


@pytest.fixture
def kit(shop: Shop) -> Iterator[Kit]:
    with Kit(shop.app) as made:
        yield made


def _put(shop: Shop, count: int = 1, queue: str = "q", **options: Any) -> None:
    for _ in range(count):
        shop.step.options(queue=queue, **options).enqueue(queue)


def test_a_size_counts_parked_jobs_unless_only_claimable_ones_are_asked_for(
    shop: Shop, kit: Kit
) -> None:
    shop.app.limits.set("queue.q", Limit(concurrency=2))
    shop.app.gates.set(Gate("g", QueueSize("q", 5), queue="q", rearm="empty"))
    shop.app.gates.set(Gate("claimable", QueueSize("q", 5, "claimable")))
    _put(shop, 20)
    found = shop.app.gates.explain("g")
    assert (found.ready, found.parked, found.verdict.value) == (20, 20, 20)
    assert shop.app.gates.explain("claimable").verdict.value == 0
    kit.advance(hours=1)
    assert len(shop.ran) == 20


@pytest.mark.parametrize("options", [{}, {"limits": ("one",)}, {"priority": 0}])
def test_batch_after_batch_goes_by_size_or_by_time(
    shop: Shop, kit: Kit, options: dict[str, Any]
) -> None:
    shop.app.limits.set("one", Limit(concurrency=1))
    shop.app.gates.set(BATCHES)
    for _ in range(3):
        shop.ran.clear()
        kit.advance(hours=1)
        _put(shop, **options)
        kit.advance(seconds=200)  # each call has a new steward
        _put(shop, priority=9)
        kit.advance(seconds=99)
        assert shop.ran == []
        assert "the oldest has waited 299 s" in "\n".join(shop.app.gates.explain("g").lines())
        kit.advance(seconds=1)
        assert len(shop.ran) == 2
        _put(shop, 5, **options)
        kit.run()
        assert len(shop.ran) == 7


def test_a_delayed_job_waits_from_its_scheduled_time_and_hides_no_older_one(
    shop: Shop, kit: Kit
) -> None:
    shop.app.gates.set(BATCHES)
    _put(shop, delay=1000)
    kit.advance(seconds=1299)
    assert shop.ran == []
    kit.advance(seconds=1)
    assert len(shop.ran) == 1
    _put(shop, delay=100)
    _put(shop)
    kit.advance(seconds=300)
    assert len(shop.ran) == 3


def test_a_debounced_job_waits_from_the_end_of_its_debouncing(shop: Shop, kit: Kit) -> None:
    shop.app.gates.set(BATCHES)
    for _ in range(3):
        _put(shop, delay=100, unique=Unique(policy="debounce"))
        kit.advance(seconds=50)
    kit.advance(seconds=349)
    assert shop.ran == []
    kit.advance(seconds=1)
    assert len(shop.ran) == 1


def test_a_gate_is_open_while_another_queue_is_drained(shop: Shop, kit: Kit) -> None:
    _put(shop, queue="first", delay=60)
    shop.app.gates.set(Gate("g", Drained("first"), "q", "unmet"))
    _put(shop)
    kit.advance(seconds=60)
    assert shop.ran == ["first", "q"]
    _put(shop, queue="first", delay=60)
    kit.run()
    assert not shop.app.gates.explain("g").state.is_open


def test_a_gate_is_open_for_a_while_after_each_pipeline_of_a_name(shop: Shop, kit: Kit) -> None:
    shop.app.gates.set(Gate("g", PipelineDone("p", within_ms=60_000), "q", "unmet"))
    for _ in range(2):
        shop.ran.clear()
        _put(shop)
        kit.run()
        shop.start(shop.stage("load"))
        kit.advance(seconds=61)
        assert shop.ran == ["load", "q"]
        assert not shop.app.gates.explain("g").state.is_open


def test_conditions_that_cannot_work_are_refused(shop: Shop, kit: Kit) -> None:
    with pytest.raises(Misuse, match="cannot drain while this gate keeps it closed"):
        shop.app.gates.set(Gate("g", AnyOf((Drained("q"), Signal("go"))), "q"))
    with pytest.raises(UnknownPipeline):
        shop.app.gates.set(Gate("g", PipelineDone("0" * 20)))
    assert shop.app.gates.list() == []
    shop.app.gates.set(Gate("g", QueueSize("q", 1)))


def test_a_stage_with_a_time_in_seconds_is_refused(shop: Shop, kit: Kit) -> None:
    stage = Stage("s", (JobTemplate("f"),), gate=AnyOf((Signal("go"), Time(1_900_000_000))))
    with pytest.raises(Misuse, match=r"stage 's'.*milliseconds, not seconds"):
        shop.app.pipelines.start(Pipeline("p", (stage,)))
