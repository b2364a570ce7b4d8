"""A child is cancelled, or not retried, once the work that enqueued it has started anew."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from coord.errors import Refused
from coord.workers import (
    App,
    Context,
    Flow,
    Kit,
    NoRetry,
    NotReplayable,
    Order,
    Pipeline,
    Stage,
    Unique,
    listed,
)
from coord.workers.doctor.run_health import are_repaired
from coord.workers.flows.errors import JournalNotEditable
from coord.workers.jobs.job import DAY_MS, JobId
from coord.workers.recovery.bulk_retry import replay_unseen

app = App()
broken: set[str] = set()
sent: list[str] = []


def deliver() -> None:
    if broken:
        raise NoRetry("the mail is down")
    sent.append("invoice")


def check() -> None:
    if broken:
        raise NoRetry("the books are closed")


def is_broken() -> bool:
    return bool(broken)


def nothing() -> None:
    pass


@app.job
def send() -> None:
    deliver()


@app.job
def send_durably(flow: Flow) -> None:
    flow.step(deliver)


@app.job
def send_late(flow: Flow, minutes: int) -> None:
    flow.sleep(minutes=minutes)
    flow.step(deliver)


@app.job
def relay(ctx: Context, hops: int) -> None:
    ctx.spawn(relay.call(hops - 1) if hops else send.call())


@app.job
def bill(flow: Flow, how: str) -> None:
    flow.step(nothing)
    match how:
        case "in a group":
            send.options(group="mails").enqueue().result()
        case "unawaited":
            send.enqueue()
        case "late":
            send_late.enqueue(90 if flow.step(is_broken) else 0)
        case "undone":
            flow.undo(nothing)
            send.enqueue().result()
        case "undone below":
            bill.enqueue("undone").result()
        case "grandchild":
            bill.enqueue("unawaited")
        case "spawned":
            relay.enqueue(12)
        case "durable":
            send_durably.enqueue()
        case "once a day":
            send.options(unique=Unique(key="invoice", window_ms=DAY_MS, policy="keep")).enqueue()
        case "in order":
            send.options(order=Order("ann")).enqueue().result()
        case "twice":
            send.enqueue()
            flow.step(nothing)
            send_durably.enqueue()


@app.job
def leave(flow: Flow, how: str) -> None:
    flow.step(nothing)
    match how:
        case "left":
            send_late.enqueue(90)
        case "left with a key":
            send_late.options(unique=Unique(key="invoice", policy="keep")).enqueue(90)
        case "left below":
            leave.enqueue("awaited")
        case "awaited":
            send_late.enqueue(90).result()
        case "left by a dead child with a key":
            leave.options(unique=Unique(policy="keep")).enqueue("left").result()
        case "left by a dead child":
            leave.enqueue("left").result()
    flow.step(check)


@pytest.fixture
def kit() -> Iterator[Kit]:
    broken.add("mail")
    sent.clear()
    with Kit(app) as kit:
        yield kit


def bad_night(kit: Kit, how: str, job: Any = bill) -> str:
    stages = (Stage("bill", listed(job.call(how))), Stage("other", listed(bill.call(""))))
    made = kit.pipelines.start(Pipeline("night", stages, fail_fast=False))
    kit.advance(hours=1)
    broken.clear()
    return made


def dead(kit: Kit, name: str = "send") -> JobId:
    (found,) = (it.id for it in kit.jobs() if (it.name, it.state.value) == (name, "dead"))
    return found


def is_repaired(job: JobId) -> bool:
    store = app.wait(app.store())
    found = app.wait(store.find(job))
    assert found is not None
    return app.wait(are_repaired(store.job_space, [found]))


def check_refused(kit: Kit, job: JobId) -> None:
    with pytest.raises(NotReplayable, match=r"unless you force it: .* has restarted"):
        app.jobs.replay(job)
    assert is_repaired(job)
    kit.run()
    assert sent == ["invoice"]


@pytest.mark.parametrize("how", ["in a group", "unawaited", "undone", "grandchild", "spawned"])
def test_the_child_of_a_stage_that_reruns_is_refused(kit: Kit, how: str) -> None:
    kit.pipelines.retry(bad_night(kit, how), "bill", again=True)
    check_refused(kit, dead(kit))


def test_a_restart_is_refused_until_a_late_child_has_died(kit: Kit) -> None:
    pipeline = bad_night(kit, "late")
    with pytest.raises(Refused, match="unfinished child jobs"):
        kit.pipelines.retry(pipeline, "bill", again=True)
    broken.add("mail")
    kit.advance(hours=1)
    broken.clear()
    kit.pipelines.retry(pipeline, "bill", again=True)
    kit.run()
    check_refused(kit, dead(kit, "send_late"))


@pytest.mark.parametrize("how", ["undone", "undone below"])
def test_a_plain_retry_replaces_the_children_of_an_undone_function(kit: Kit, how: str) -> None:
    kit.pipelines.retry(bad_night(kit, how))
    kit.run()
    check_refused(kit, dead(kit))


@pytest.mark.parametrize("names", [("bill", "send"), ("send", "bill")])
def test_a_retry_of_all_dead_jobs_does_undone_work_once(kit: Kit, names: Any) -> None:
    bill.enqueue("undone")
    kit.advance(hours=1)
    broken.clear()
    for name in names:
        with suppress(NotReplayable):
            app.wait(replay_unseen(app.wait(app.store()), dead(kit, name)))
    kit.run()
    assert sent == ["invoice"]
    check_refused(kit, dead(kit))


def test_a_redo_replaces_only_the_children_after_its_step(kit: Kit) -> None:
    job = bill.enqueue("twice")
    kit.run()
    broken.clear()
    app.flows.redo(job.id, "nothing#2")
    check_refused(kit, dead(kit, "send_durably"))
    app.jobs.replay(dead(kit))


def test_the_refusal_outlives_the_pipeline_and_force_overrides_it(kit: Kit) -> None:
    kit.pipelines.retry(bad_night(kit, "unawaited"), "bill", again=True)
    kit.advance(days=399)
    check_refused(kit, job := dead(kit))
    kit.advance(days=402)
    kit.pipelines.retry(bad_night(kit, ""), "bill", again=True)
    assert kit.client.get("coord/group/@restart/", prefix=True).count == 1
    with pytest.raises(NotReplayable, match="too old"):
        app.jobs.replay(job)
    app.jobs.replay(job, force=True)
    kit.run()
    assert sent == ["invoice"] * 2


def test_a_replaced_function_is_not_revived_through_its_journal(kit: Kit) -> None:
    kit.pipelines.retry(bad_night(kit, "durable"), "bill", again=True)
    with pytest.raises(JournalNotEditable, match="has restarted"):
        app.flows.redo(dead(kit, "send_durably"), "deliver")


@pytest.mark.parametrize(("how", "stage"), [("unawaited", "other"), ("once a day", "bill")])
def test_a_child_that_nothing_has_replaced_is_retried(kit: Kit, how: str, stage: str) -> None:
    made = bad_night(kit, how)
    kit.pipelines.retry(made, stage, again=True)
    kit.run()
    assert not is_repaired(dead(kit))
    app.jobs.replay(dead(kit))
    kit.run()
    assert sent == ["invoice"]


def test_the_child_of_an_undone_stage_is_not_retried(kit: Kit) -> None:
    bad_night(kit, "undone")
    with pytest.raises(NotReplayable, match="was undone"):
        app.jobs.replay(dead(kit))


def test_a_dead_child_of_the_restarted_stage_can_be_retried(kit: Kit) -> None:
    made = bad_night(kit, "unawaited")
    app.jobs.delete(dead(kit))
    broken.add("mail")
    kit.pipelines.retry(made, "bill", again=True)
    kit.advance(days=30)
    broken.clear()
    app.jobs.replay(dead(kit))
    kit.run()
    assert sent == ["invoice"]


def test_a_dead_child_does_not_hold_back_its_successor_by_an_order_key(kit: Kit) -> None:
    kit.pipelines.retry(bad_night(kit, "in order"), "bill", again=True)
    kit.run()
    assert sent == ["invoice"]


@pytest.mark.parametrize("how", ["left", "left below", "left by a dead child", "left with a key"])
@pytest.mark.parametrize("way", ["again", "retry", "nothing", "last step"])
def test_unfinished_children_do_not_run_alongside_new_ones(kit: Kit, how: str, way: str) -> None:
    if way in ("again", "retry"):
        pipeline = bad_night(kit, how, leave)
        if (how, way) == ("left with a key", "again"):
            app.flows.keep_children(dead(kit, "leave"))
        kit.pipelines.retry(pipeline, "bill", again=way == "again")
    else:
        job = leave.enqueue(how)
        kit.advance(hours=1)
        broken.clear()
        if (how, way) == ("left with a key", "nothing"):
            app.flows.keep_children(job.id)
        app.flows.redo(job.id, way if way == "nothing" else app.flows.history(job.id)[-1].name)
    kit.advance(hours=3)
    assert sent == ["invoice"]


@app.job
def nest(flow: Flow, depth: int) -> None:
    flow.step(nothing)
    flow.set_state("child", str(app.enqueue(nest.call(depth - 1) if depth else send.call()).id))


@pytest.mark.parametrize("generation", [2, 4, None])
def test_the_restart_of_an_ancestor_is_noticed_at_any_depth(kit, generation):
    unrelated = bill.enqueue("durable")
    kit.run()
    ancestor = nest.enqueue(10)
    kit.run()
    broken.clear()
    if generation is None:
        app.flows.redo(unrelated.id, "nothing")
        app.jobs.replay(dead(kit))
        return
    for _ in range(generation):
        ancestor = app.handle(ancestor.get_state("child"))
    app.flows.redo(ancestor.id, "nothing")
    with pytest.raises(NotReplayable, match="has restarted"):
        app.jobs.replay(dead(kit))


def test_the_children_of_a_dead_child_with_a_key_block_a_restart(kit):
    pipeline = bad_night(kit, "left by a dead child with a key", leave)
    with pytest.raises(Refused, match="unfinished child jobs"):
        kit.pipelines.retry(pipeline, "bill", again=True)
