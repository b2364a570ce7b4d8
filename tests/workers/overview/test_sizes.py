"""Trouble under the last name is reported, however many names come before it."""

from datetime import timedelta

from attrs import evolve

from coord.testing.local import LocalCluster, in_loop
from coord.workers import Every, Limit, Schedule
from coord.workers.jobs.job import Job
from coord.workers.jobs.queues import views
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import LimitStore
from coord.workers.monitoring.job_counts import count_jobs
from coord.workers.overview.facts import quick_facts
from coord.workers.overview.findings import findings
from coord.workers.overview.reader import read_overview
from coord.workers.overview.text import as_json
from coord.workers.overview.values import QUEUES_MAX, SCHEDULES_MAX, Rates
from coord.workers.schedules.store import ScheduleStore
from coord.workers.testing.hand_timer import HandTimer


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
    timer.advance(60_000)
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
    assert [evolve(view, revision=each[0].revision) for view in await views(store.site)] == each
