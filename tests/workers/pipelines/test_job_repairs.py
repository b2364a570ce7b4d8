"""A repair runs the failed jobs, and only what has taken their data."""

from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest

from coord.errors import Misuse, Refused
from coord.workers import App, Context, Kit, LifecycleEvent, NoRetry, PipelineBuilder, Signal, State
from coord.workers.errors import NotReplayable
from coord.workers.pipelines import plan as stepping

app = App()
broken: set[object] = set()
ran: list[Any] = []
events: list[str] = []


@app.job
def scan(count: int) -> list[int]:
    return list(range(count))


@app.job
def render(ctx: Context, item: int) -> int:
    if item in broken:
        raise NoRetry("broken")
    ran.append(("render", item, ctx.queue))
    return item


@app.job
def send(item: int) -> None:
    ran.append(("send", item))


@app.job
def total(items: list[int]) -> None:
    ran.append(("total", items))


@app.job
def step(name: str) -> None:
    if name in broken:
        raise NoRetry("broken")
    ran.append(name)


@app.on_event("pipeline.failed")
def failed(event: LifecycleEvent) -> None:
    events.append(event.cause)


@pytest.fixture
def kit() -> Iterator[Kit]:
    for each in (broken, ran, events):
        each.clear()
    with Kit(app) as kit:
        yield kit


def invoices(policy="continue", job: Any = render, count=4):
    night = PipelineBuilder("invoices")
    rendering: Any = night.stage(job, on_failure=policy)
    rendered = rendering(night.stage(scan)(count).each())
    night.stage(send)(rendered.each_result())
    night.stage(total)(rendered.results())
    night.stage(step, "later", after=rendered)("later")
    return night


def failing(kit, night, *items):
    broken.update(items)
    made = app.pipelines.start(night.build())
    kit.run()
    broken.clear()
    return made


def of(kind):
    return [each[1] for each in ran if each[0] == kind]


def state(kit, made):
    kit.run()
    return app.pipelines.status(made).state.value


@pytest.mark.parametrize("policy", ["continue", "stop"])
def test_items_are_repaired_one_by_one_and_nothing_else_is_repeated(kit, policy) -> None:
    made = failing(kit, invoices(policy), 1, 2)
    first, second = kit.jobs("default", State.DEAD)
    app.jobs.replay(second.id)
    assert state(kit, made) == ("done" if policy == "continue" else "failed")
    assert of("render") == [0, 3, 2]
    app.jobs.replay(first.id)
    assert state(kit, made) == "done"
    assert sorted(of("send")) == [0, 1, 2, 3]
    assert of("total")[-1] == [0, 1, 2, 3]
    assert ran.count("later") == 1


def test_the_plan_names_what_has_only_run_after_a_repaired_job(kit) -> None:
    plan = app.pipelines.plan_retry(failing(kit, invoices(), 1), "render")
    assert [each.action for each in plan] == ["keep", "continue", "extend", "redo", "keep"]
    assert "--stage later --again" in plan[-1].why


def test_a_failure_is_announced_once_and_repaired_while_another_branch_waits(kit) -> None:
    night = invoices("stop")
    night.stage(step, "payout", gate=Signal("approved"))("payout")
    made = failing(kit, night, 1)
    assert (state(kit, made), len(events)) == ("running", 1)
    broken.add(1)
    app.pipelines.retry(made)
    kit.run()
    app.pipelines.signal(made, "approved")
    assert (state(kit, made), len(events)) == ("failed", 2)


def test_a_corrected_queue_takes_only_the_failed_job(kit) -> None:
    made = failing(kit, invoices("stop"), 1)
    larger = invoices("stop", render.options(queue="large", hard_limit=3600))
    app.pipelines.retry(made, definition=larger.build())
    assert state(kit, made) == "done"
    assert [each[1:] for each in ran if each[0] == "render"][3:] == [(1, "large")]
    assert kit.jobs(state=State.DEAD) == []


def test_a_repair_takes_what_a_release_declares_unless_the_call_has_said_otherwise(kit) -> None:
    night = PipelineBuilder("limits")
    night.calls("steps", [step.call("a"), step.options(max_attempts=2).call("b")])
    made = failing(kit, night, "a", "b")
    (record,) = kit.client.get("coord/application/", prefix=True).kvs
    released = record.value.replace(b'"{}"', b'"{\\"attempts_max\\":9}"')
    kit.client.put(record.key, released)
    broken.update("ab")
    app.pipelines.retry(made)
    kit.run()
    assert [each.job.attempts_max for each in kit.jobs("default", State.DEAD)] == [9, 2]


@pytest.mark.parametrize("is_deleted", [False, True])
def test_an_item_is_given_up_with_its_reason(kit, is_deleted) -> None:
    made = failing(kit, invoices("stop"), 1)
    (dead,) = kit.jobs("default", State.DEAD)
    if is_deleted:
        app.jobs.delete(dead.id)
    with pytest.raises(Misuse, match="reason"):
        app.pipelines.give_up(dead.id, " ")
    app.pipelines.give_up(dead.id, "no such customer", by="ann")
    assert (state(kit, made), of("total"), kit.jobs(state=State.DEAD)) == ("done", [[0, 2, 3]], [])
    assert "given up by ann: no such customer" in "".join(app.pipelines.explain(made).lines())
    with pytest.raises(Refused, match="no pipeline has a failed job"):
        app.pipelines.give_up(dead.id, "again")


def test_a_stage_is_marked_as_done_with_its_reason(kit) -> None:
    made = failing(kit, invoices("stop"), 1)
    with pytest.raises(Refused, match="scan is done"):
        app.pipelines.mark_done(made, "scan", "why not")
    app.pipelines.mark_done(made, "render", "sent by hand", by="ann")
    assert (state(kit, made), of("send")) == ("done", [0, 2, 3])
    assert (
        app.pipelines.status(made).stages["render"].cause == "marked as done by ann: sent by hand"
    )


def test_a_last_stage_is_no_cleanup(kit) -> None:
    night = PipelineBuilder("days")
    first = night.stage(step, "monday", after=night.stage(step, "tables")("tables"))("monday")
    night.stage(step, "tuesday", after=first, when="ended")("tuesday")
    made = failing(kit, night, "monday")
    app.pipelines.retry(made)
    assert (state(kit, made), ran) == ("done", ["tables", "tuesday", "monday"])
    app.pipelines.cancel(made := app.pipelines.start(night.build()))
    assert (state(kit, made), len(ran)) == ("cancelled", 3)


def test_a_cleanup_of_one_day_does_not_make_the_next_run_again(kit) -> None:
    night = PipelineBuilder("days")
    before: Any = ()
    for day in "12":
        fetch = night.stage(step, f"fetch{day}", after=before)(f"fetch{day}")
        load = night.stage(step, f"load{day}", after=fetch)(f"load{day}")
        before = night.stage(step, f"tidy{day}", after=load, when="always", removes=fetch)("tidy")
    made = failing(kit, night, "load1")
    ran.clear()
    app.pipelines.retry(made)
    assert (state(kit, made), ran) == ("done", ["fetch1", "load1", "tidy"])


def test_results_are_in_the_order_of_their_calls(kit) -> None:
    night = PipelineBuilder("mixed")
    places = [("z", 1), ("a", 9), ("z", 9), ("a", 1)]
    calls = [render.options(queue=q, priority=p).call(n) for n, (q, p) in enumerate(places)]
    first = night.calls("first", calls)
    night.stage(total)(first.results())
    night.stage(total, "again")(night.stage(render)(first.each_result()).results())
    failing(kit, night)
    assert of("total") == [[0, 1, 2, 3]] * 2


@app.job
def record(item: int) -> str:
    return f"{item:<100000}"


@app.job
def count_records(records: list[str]) -> list[int]:
    return list(map(int, records))


@app.job
async def count_async(records: list[str]) -> list[int]:
    return list(map(int, records))


@pytest.mark.parametrize("job", [count_records, count_async])
def test_results_need_not_fit_into_a_job(kit, job: Any) -> None:
    night = PipelineBuilder("large")
    counting: Any = night.stage(job, "all")
    counting(night.stage(record)(night.stage(scan)(12).each()).results())
    assert list(app.pipelines.results(failing(kit, night), "all")) == [list(range(12))]


def test_a_schedule_takes_a_thousand_stages(kit) -> None:
    night = PipelineBuilder("wide")
    wide = [night.stage(step, f"stage_of_source_{n}")(f"{n}") for n in range(999)]
    night.stage(step, "last", after=wide)("last")
    for line in ("0 1 * * *", "0 2 * * *"):
        app.schedule("wide", line, night.build())
    broken.add("7")
    kit.advance(hours=3)
    broken.clear()
    made = app.schedules.run("wide", due="2026-01-01")
    assert (state(kit, made), len(ran), max(Counter(ran).values())) == ("done", 1000, 1)


@pytest.mark.parametrize("was_retried", [False, True])
@pytest.mark.parametrize("hard", [False, True])
def test_a_job_is_not_retried_only_to_be_cancelled(kit, hard, was_retried) -> None:
    night = PipelineBuilder("held")
    night.calls("steps", [step.call("a"), step.call("b"), step.options(queue="shut").call("c")])
    app.jobs.pause("shut")
    made = failing(kit, night, "a", "b")
    first, second = kit.jobs("default", State.DEAD)
    if was_retried:  # the next job would join this repair
        app.jobs.replay(second.id)
    app.pipelines.cancel(made, hard=hard)
    with pytest.raises(NotReplayable, match=f"is stopping.*pipeline retry {made}"):
        app.jobs.replay(first.id)
    assert (state(kit, made), kit.jobs("default", State.DEAD)[0].id) == ("cancelled", first.id)
    app.jobs.replay(first.id)
    assert (state(kit, made), ran) == ("cancelled", ["a"])


def test_a_job_is_not_retried_while_a_timeout_waits_for_the_cleanup(kit) -> None:
    night = PipelineBuilder("late", timeout="1h")
    steps = night.calls("steps", [step.call("a"), step.options(queue="shut").call("b")])
    night.stage(step, "tidy", after=steps, when="always", gate=Signal("go"))("tidy")
    app.jobs.pause("shut")
    made = failing(kit, night, "a")
    kit.advance(hours=2)
    assert state(kit, made) == "stopping"
    with pytest.raises(NotReplayable, match="is stopping"):
        app.jobs.replay(kit.jobs("default", State.DEAD)[0].id)


def test_the_kit_does_not_report_a_repaired_job_whose_result_is_gone() -> None:
    with Kit(app, check_failures=True) as kit:
        app.pipelines.retry(failing(kit, invoices("stop"), 1))
        kit.advance(days=2)


def test_a_step_of_a_chain_looks_at_no_stage_that_is_far_off(kit, monkeypatch) -> None:
    looks, honest = Counter[int](), stepping._is_held_back

    def counted(spec, stage, run):
        looks[len(spec.stages)] += 1
        return honest(spec, stage, run)

    monkeypatch.setattr(stepping, "_is_held_back", counted)
    for length in (5, 20):
        night = PipelineBuilder("chain")
        before: Any = ()
        for number in range(length):
            before = night.stage(step, f"s{number}", after=before)(f"{number}")
        assert state(kit, failing(kit, night)) == "done"
    assert looks == {5: 5, 20: 20}
