"""Trouble under the last name is reported, however many names come before it."""

from datetime import timedelta

import pytest
from attrs import evolve
from msgspec.structs import replace

from benchmarks.console.reports import TROUBLES, fill, missed_by_metrics, plant, scrape, subject_of
from coord.client import ops
from coord.testing.local import LocalCluster, in_loop
from coord.workers import Every, Gate, Limit, Pipeline, Schedule, Signal, Stage
from coord.workers.doctor.facts import find_facts, quick_facts
from coord.workers.doctor.findings import Severity, findings
from coord.workers.doctor.flow_findings import JOBS_LOOKED_AT, find_flow_findings
from coord.workers.flows.records import Kind, Record, Status, encode_record
from coord.workers.gates.conditions import Drained
from coord.workers.gates.store import GateStore
from coord.workers.jobs.job import DAY_MS, Attempt, Job, JobOutcome
from coord.workers.jobs.lifecycle.durable import RECORDS, FlowKeys, Mark, marked
from coord.workers.jobs.lifecycle.transitions import end_waiting
from coord.workers.jobs.queries.error_groups import KINDS_MAX, error_groups
from coord.workers.jobs.queries.queues import views
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import LimitStore
from coord.workers.monitoring.job_counts import count_jobs
from coord.workers.overview.reader import read_overview
from coord.workers.overview.text import as_json
from coord.workers.overview.values import QUEUES_MAX, SCHEDULES_MAX, Rates
from coord.workers.pipelines.spec import JobTemplate
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.store import ScheduleStore
from coord.workers.testing.hand_timer import HandTimer
from simulation.jobs.harness.samples import entry, on_the_roll


async def reports(store):
    overview = await read_overview(store)
    subjects = {each.about for each in findings(await quick_facts(store, overview))}
    return subjects, as_json(overview, Rates({}, {})), await count_jobs(store)


@in_loop
async def test_a_backlog_behind_many_queues():
    timer = HandTimer()
    store = JobStore(LocalCluster().client(), timer=timer)
    for number in range(600):
        await store.enqueue(f"tenant.{number}", Job("f", due_unix_ms=timer.now_unix_ms() + 10**7))
    for _ in range(3):
        await store.enqueue("webhooks", Job("f", created_unix_ms=timer.now_unix_ms()))
    timer.advance(60_000)
    subjects, shown, numbers = await reports(store)
    assert "queue webhooks" in subjects
    assert (len(shown["queues"]), shown["queues"][-1]["name"]) == (QUEUES_MAX, "webhooks")
    assert (shown["jobs"]["ready"], shown["jobs"]["later"]) == (3, 600)
    assert (numbers.demand["webhooks"], numbers.waiting_s["webhooks"]) == (3, 60)


@in_loop
async def test_a_late_schedule_behind_many_others():
    timer = HandTimer()
    store = JobStore(LocalCluster().client(), timer=timer)
    schedules = ScheduleStore(store.client, timer=timer)
    for number in range(SCHEDULES_MAX + 10):
        await schedules.set(Schedule(f"push-{number}", Job("f"), Every(timedelta(days=900))))
    await schedules.set(Schedule("weather", Job("f"), Every(timedelta(seconds=1))))
    timer.advance(660_000)
    subjects, shown, numbers = await reports(store)
    assert "schedule weather" in subjects
    assert (len(shown["schedules"]), shown["schedules"][-1]["name"]) == (SCHEDULES_MAX, "weather")
    assert numbers.schedules_late == 1


@in_loop
async def test_all_views_together_are_those_of_each_queue():
    store = JobStore(LocalCluster().client(), timer=HandTimer())
    for name in ("a", "a.b", "a-b", "b", "b"):
        await store.enqueue(name, Job("f"))
    await store.pause("a.b", "deploy")
    await store.pause("empty")
    await LimitStore(store.client).set("queue.b", Limit(concurrency=1))
    each = [await store.view(name) for name in ("a", "a-b", "a.b", "b", "empty")]
    assert [
        evolve(view, revision=each[0].revision) for view in await views(store.job_space)
    ] == each


async def needs_of(store):
    pytest.importorskip("starlette")
    from coord.workers.console.console import Console
    from coord.workers.console.needs import find_needs

    needs = await find_needs(Console.of(store), await read_overview(store))
    return {f"{each.kind} {each.name}": each for each in needs}


async def die(store, queue, cause, job=None):
    found = await store.find(await store.enqueue(queue, job or Job("f")))
    failed = replace(found.job, history=(Attempt(1, cause),))
    move = end_waiting(store.places, found.id, found.kv, failed, JobOutcome(State.DEAD, "f"))
    await store.client.txn(move.compare, move.ops)
    return found.id


@pytest.mark.parametrize("are_others_well", [True, False])
@in_loop
async def test_each_kind_of_trouble_under_the_last_name_is_in_every_report(are_others_well):
    store = JobStore(LocalCluster().client(), timer=HandTimer())
    await fill(store, 600, SCHEDULES_MAX + 10, 600, limits=False)
    gates = GateStore(store.client, timer=store.job_space.timer)
    for number in range(60):
        await gates.set(Gate(f"gate-{number}", Signal("go")))
    for number in range(0 if are_others_well else 300):
        await store.enqueue(f"abandoned.{number}", Job("f"))
        ready = store.places.queue(f"tenant.{number}").ready
        await store.client.txn(success=[ops.delete(ready, prefix=True)])
    await plant(store)
    expected = TROUBLES.keys() - ([] if are_others_well else ["queue zz-unserved"])
    found = findings(await find_facts(store))
    serious = {subject_of(each.about) for each in found if each.severity is not Severity.NOTE}
    assert {each for each in serious if "abandoned" not in each} == {*TROUBLES, "steward"}
    assert missed_by_metrics(await scrape(store)) == set()
    needs = await needs_of(store)
    assert expected - needs.keys() == set()
    assert ("others " in needs) is not are_others_well


@in_loop
async def test_approvals_behind_many_gates_and_pipelines():
    store = JobStore(LocalCluster().client(), timer=(timer := HandTimer()))
    gates, pipelines = (
        GateStore(store.client, timer=timer),
        PipelineStore(store.client, timer=timer),
    )

    def waiting_for(gate):
        return Pipeline("p", (Stage("s", (JobTemplate("f"),), gate=gate),))

    for number in range(60):
        await gates.set(Gate(f"gate-{number}", Drained("q")))
        await pipelines.start(waiting_for(Drained("q")))
    await gates.set(Gate("zz", Signal("go")))
    last = await pipelines.start(waiting_for(Signal("go")))
    waiting = {name for name, each in (await needs_of(store)).items() if each.severity == "waits"}
    assert waiting == {"gate zz", f"pipeline {last}"}


@in_loop
async def test_the_largest_kind_of_error_behind_many_others():
    store = JobStore(LocalCluster().client(), timer=HandTimer())
    for number in range(KINDS_MAX + 20):
        await die(store, "a", "".join(chr(ord("g") + int(it)) for it in str(number)) + "Error")
    await die(store, "b", "RareError")
    for _ in range(3):
        await die(store, "z", "DiskError")
    groups = await error_groups(store.job_space)
    assert [(each.text, each.dead) for each in (groups[0], groups[-1])] == [
        ("DiskError", 3),
        ("RareError", 1),
    ]
    assert len(groups) == KINDS_MAX + 1


@in_loop
async def test_a_dead_job_that_blocks_its_order_key_behind_many_others():
    store = JobStore(client := LocalCluster().client(), timer=(timer := HandTimer()))
    await on_the_roll(client, entry("w", "q"))
    for _ in range(60):
        await die(store, "q", "ValueError")
    ordered = Job("f", created_unix_ms=timer.now_unix_ms() - DAY_MS, limits=("@order.account",))
    dead = await die(store, "q", "ValueError", ordered)
    await store.enqueue("q", ordered)
    assert any(it.text.endswith(f"retry {dead}") for it in findings(await find_facts(store)))


@in_loop
async def test_a_durable_job_that_needs_a_release_behind_many_that_wait():
    store = JobStore(LocalCluster().client(), timer=(timer := HandTimer()))
    endless = Record(Kind.SIGNAL, Status.WAITING, started_unix_ms=timer.now_unix_ms())
    stopped = Record(Kind.SUSPENSION, Status.WAITING)  # as 0.4.0 wrote it, without an index
    for record in [endless] * (JOBS_LOOKED_AT + 10) + [stopped]:
        job = await store.enqueue("q", marked(Job("f", due_unix_ms=2**42), Mark(1, 0, 1)))
        keys = FlowKeys(store.places, job)
        key = keys.suspension if record is stopped else keys.prefix + f"{RECORDS}paid".encode()
        await store.client.put(key, encode_record(record))
    timer.advance(2 * DAY_MS)
    first, *_, last = await find_flow_findings(store)
    assert (first.about, first.severity) == (f"job {job}", Severity.WARNING)
    assert last.text == "up to 11 more are waiting without a time limit"


@in_loop
async def test_the_oldest_job_of_a_queue_may_have_any_priority():
    store = JobStore(LocalCluster().client(), timer=(timer := HandTimer()))
    for priority in (1, 4, 9):
        await store.enqueue("q", Job("f", created_unix_ms=timer.now_unix_ms()), priority=priority)
        timer.advance(1000)
    assert (await count_jobs(store)).waiting_s == {"q": 3}
