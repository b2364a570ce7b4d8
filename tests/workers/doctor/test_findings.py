"""What a doctor makes of facts: rules, each with a case that is fine and one that is not."""

from datetime import timedelta
from typing import Any

import attrs
import msgspec
import pytest

from coord.client import ops
from coord.client.ops import Text
from coord.doctor.members import Member
from coord.errors import Unavailable
from coord.protocol.requests import RangeReply, StatusReply
from coord.recipes.progress import Progress
from coord.testing.local import LocalClient, LocalCluster, in_loop
from coord.version import VERSION
from coord.workers.doctor.facts import Facts, find_facts
from coord.workers.doctor.findings import Finding, Severity, findings, is_healthy
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.rule import Rule
from coord.workers.limits.store import LimitStore
from coord.workers.overview.reader import read_overview
from coord.workers.schedules.schedule import Every, Schedule
from coord.workers.schedules.store import ScheduleStore
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.worker_registry import CurrentJob
from simulation.jobs.harness.hand_worker import HandWorker
from simulation.jobs.harness.samples import entry, in_office, on_the_roll, ready, status
from simulation.jobs.harness.skewed_timer import SkewedTimer


class Patient:
    """A store with a steward and a worker of queue q, all well."""

    def __init__(self) -> None:
        self.timer = HandTimer()
        self.client = LocalCluster().client()
        self.store = JobStore(self.client, timer=self.timer)

    async def facts(self) -> Facts:
        """Examine it."""
        return await find_facts(self.store)

    async def told(self) -> list[str]:
        """Return what is found, as text."""
        return [_told(finding) for finding in findings(await self.facts())]


async def _well() -> Patient:
    patient = Patient()
    await in_office(patient.client)
    await on_the_roll(patient.client, entry("w", "q"))
    return patient


def _told(finding: Finding) -> str:
    return f"{finding.severity.value} {finding.about}: {finding.text}"


def _members(*answers: StatusReply | str) -> list[str]:
    members = tuple(
        Member(f"c{at}", error=each) if isinstance(each, str) else Member(f"c{at}", each)
        for at, each in enumerate(answers, 1)
    )
    return [_told(finding) for finding in findings(Facts(0, members))]


def test_members_that_agree_give_no_findings() -> None:
    assert _members(status(1), status(2), status(3)) == []


def test_an_unresponsive_member_is_reported_with_a_quorum_warning() -> None:
    assert _members(status(1), status(2), "timed out") == [
        "error member c3: does not answer: timed out; this is n3",
        "warning cluster: n3 does not answer; if one more member is lost, the cluster cannot"
        " accept writes",
    ]


def test_too_few_members_are_reported() -> None:
    expected = "error cluster: 1 of 3 voters answer; 2 are needed: start n2 and n3"
    assert expected in _members(status(1), "", "")


def test_members_that_do_not_agree_on_the_leader_are_reported() -> None:
    told = _members(status(1), status(2), status(3, leader=3, term=4))
    assert told == ["error cluster: members do not agree: n1 leads term 3 or n3 leads term 4"]


def test_a_missing_leader_is_reported() -> None:
    (told,) = _members(*(status(node, leader=0) for node in (1, 2, 3)))
    assert told.startswith("error cluster: there is no leader")


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"alarms": ("no space on n2",)}, "error member n2: has raised the alarm no space on n2"),
        ({"commit_index": 90_000, "applied_index": 60_000}, "is 30000 log entries behind"),
        (
            {"longest_turn_ms": 2500.0},
            "warning member n2: its event loop was blocked for up to 2500 ms",
        ),
        (
            {"version": "0.0.1"},
            "note versions: members and this program have different versions: 0.0.1",
        ),
    ],
)
def test_the_problems_of_a_member_are_reported(changes: dict[str, object], expected: str) -> None:
    told = _members(status(1), status(2, **changes), status(3))
    assert any(expected in each for each in told), told


def test_the_most_severe_finding_comes_first() -> None:
    members = (Member("c1", status(1, longest_turn_ms=5000.0)), Member("c2", error="gone"))
    severities = [finding.severity for finding in findings(Facts(0, members))]
    assert severities == sorted(severities, key=list(Severity).index)


def test_notes_do_not_count_as_unhealthy() -> None:
    assert is_healthy([Finding(Severity.NOTE, "workers", "no workers are running")])
    assert not is_healthy([Finding(Severity.WARNING, "store", "slow")])


@in_loop
async def test_a_healthy_system_has_no_findings() -> None:
    assert await (await _well()).told() == []


@in_loop
async def test_a_store_that_does_not_answer_is_a_finding() -> None:
    class Dead(LocalClient):
        async def get(self, key: Text, **options: Any) -> RangeReply:
            raise Unavailable("no leader")

    facts = await find_facts(JobStore(Dead(LocalCluster()), timer=HandTimer()))
    assert [_told(each) for each in findings(facts)] == ["error store: does not answer: no leader"]


@in_loop
async def test_a_queue_without_workers_is_reported_with_its_waiting_time() -> None:
    patient = await _well()
    await ready(patient.store, queue="other", waited_ms=300_000)
    assert await patient.told() == [
        "error queue other: 1 job has waited for 5 min: no live worker runs this queue, "
        "and none has so far; to fix: coord worker start -Q other -A MODULE"
    ]


@in_loop
async def test_a_missing_steward_explains_unserved_queues_only_if_work_needs_a_steward() -> None:
    async def causes():
        reported = findings(await patient.facts())
        return {finding.about: finding.cause for finding in reported}

    patient = Patient()
    await ready(patient.store, waited_ms=300_000)
    assert "steward" not in await causes()
    await ScheduleStore(patient.client, timer=patient.timer).set(
        Schedule("push", Job("f"), Every(timedelta(seconds=1)))
    )
    patient.timer.advance(660_000)
    assert (await causes())["queue q"] == "steward"


@in_loop
async def test_a_hold_is_the_only_error_although_it_keeps_all_workers_out() -> None:
    patient = Patient()
    await ready(patient.store, waited_ms=300_000)
    await ScheduleStore(patient.client, timer=patient.timer).set(
        Schedule("push", Job("f"), Every(timedelta(seconds=1)))
    )
    patient.timer.advance(660_000)
    facts = await patient.facts()

    def errors(facts: Facts) -> set[str]:
        return {each.about for each in findings(facts) if each.severity is Severity.ERROR}

    assert errors(facts) == {"steward", "queue q", "schedule push"}
    assert errors(attrs.evolve(facts, holds=("restored",))) == {"hold"}


@in_loop
async def test_a_stopping_worker_does_not_count_as_serving_a_queue() -> None:
    patient = await _well()
    await on_the_roll(
        patient.client,
        entry("v", "other").__class__("v", "b", 1, VERSION, ("other",), 1, ending="drain"),
    )
    await ready(patient.store, queue="other", waited_ms=600_000)
    told = await patient.told()
    assert "no live worker runs this queue" in told[0]
    assert told[1] == "note worker v: was asked to drain; it holds 0 jobs"


@in_loop
async def test_a_stalled_queue_with_free_slots_is_reported() -> None:
    patient = await _well()
    await ready(patient.store, waited_ms=600_000)
    (told,) = await patient.told()
    assert told.startswith("error queue q: 1 job has waited for 10 min: it waits for a worker")


@in_loop
async def test_a_closed_queue_is_reported_with_what_holds_it() -> None:
    patient = await _well()
    await patient.store.pause("q", "s3cret")
    assert await patient.told() == ["note queue q: is closed by pause; 0 jobs are ready"]
    await ready(patient.store, waited_ms=3_600_000)
    assert await patient.told() == [
        "warning queue q: 1 job has waited for 1 h: it is closed by pause; "
        "to fix: coord queue resume q"
    ]


@in_loop
async def test_dead_jobs_are_reported_without_their_contents() -> None:
    patient = await _well()
    await ready(patient.store)
    worker = HandWorker(patient.client, (await patient.client.session()).lease)
    (held,) = await worker.take("q")
    await worker.bury(held, "ValueError: s3cret")
    (finding,) = findings(await patient.facts())
    assert finding.text == "1 job is dead (f); see coord errors; to fix: coord errors --retry ID"
    assert finding.detail == "1 x ValueError: #"


@in_loop
async def test_jobs_whose_function_nobody_knows_are_reported() -> None:
    patient = await _well()
    await ready(patient.store, name="gone")
    worker = HandWorker(patient.client, (await patient.client.session()).lease)
    (held,) = await worker.take("q")
    await worker.bury(held, "no job function named 'gone'; there are: f")
    told = await patient.told()
    assert told[0].startswith(
        "error queue q: jobs failed because workers have no function named gone"
    )


@in_loop
async def test_work_without_a_steward_is_reported() -> None:
    patient = await _well()
    await patient.client.delete(Places().steward, prefix=True)
    (told,) = await patient.told()
    assert told.startswith("error steward: no worker is the steward")


@in_loop
async def test_an_empty_store_needs_no_steward() -> None:
    assert await Patient().told() == ["note workers: no workers are running"]


@in_loop
async def test_overdue_timers_are_reported() -> None:
    patient = await _well()
    due_unix_ms = patient.timer.now_unix_ms() + 1_000
    await patient.store.enqueue("q", Job("f", due_unix_ms=due_unix_ms))
    assert await patient.told() == []
    patient.timer.advance(601_000)
    (told,) = await patient.told()
    assert told.startswith("error steward: timers have been overdue for 10 min")


@in_loop
async def test_jobs_that_hold_all_slots_and_wait_for_others_are_named() -> None:
    patient = await _well()
    jobs = tuple(CurrentJob(f"q:{n}", "parent", 1, 5) for n in range(4))
    await on_the_roll(patient.client, entry("w", "q", jobs=jobs))
    await ready(patient.store, waited_ms=600_000)
    for number, job in enumerate(jobs):
        assert await patient.told() == []
        said = Progress(message=f"waits for job q:{number + 4}")
        await patient.client.put(Places().progress + job.id.encode(), msgspec.json.encode(said))
    (found,) = findings(await patient.facts())
    assert "slots held by jobs that wait for others' results: 4" in found.text
    assert found.detail.splitlines()[3] == "q:3 waits for job q:7"


@in_loop
async def test_a_schedule_that_is_settled_far_beyond_now_is_reported() -> None:
    patient = await _well()
    ahead = SkewedTimer(patient.timer, 8 * 3_600_000)
    await ScheduleStore(patient.client, Places(), ahead).set(
        Schedule("tick", Job("f"), Every(interval_ms=60_000))
    )
    (told,) = await patient.told()
    assert told.startswith("error schedule tick: will not run for the next 8 h")


@in_loop
async def test_a_schedule_that_did_not_fire_is_reported() -> None:
    patient = await _well()
    schedules = ScheduleStore(patient.client, Places(), patient.timer)
    await schedules.set(Schedule("tick", Job("f"), Every(interval_ms=60_000)))
    assert await patient.told() == []
    patient.timer.advance(720_000)
    (told,) = await patient.told()
    assert told.startswith("error schedule tick: has been overdue")


@in_loop
async def test_a_limit_with_room_that_lets_nobody_pass_is_reported() -> None:
    patient = await _well()
    limits = LimitStore(patient.client, Places(), patient.timer)
    await limits.set("few", Rule(concurrency=2))
    old = patient.timer.now_unix_ms() - 600_000
    await patient.store.enqueue("q", Job("f", created_unix_ms=old, limits=("few",)))
    assert (await patient.store.counts("q"))[State.PARKED] == 1
    (told,) = await patient.told()
    assert told.startswith(
        "error queue q: 1 job has waited for 10 min: limit few (2 at once) has room"
    )


@in_loop
async def test_a_full_limit_is_not_a_problem() -> None:
    patient = await _well()
    limits = LimitStore(patient.client, Places(), patient.timer)
    await limits.set("few", Rule(concurrency=1))
    await patient.store.enqueue("q", Job("f", limits=("few",)))
    admitted = Places().admitted("few") + b"q:500000000000000010000"
    await patient.client.txn(success=[ops.put(admitted)])
    assert await patient.told() == ["note limit few: is full; 1 job is waiting for it"]


@in_loop
async def test_a_worker_whose_clock_is_ahead_is_reported() -> None:
    patient = await _well()
    later_unix_ms = patient.timer.now_unix_ms() + 90_000
    job = CurrentJob("q:500000000000000010000", "f", 1, later_unix_ms)
    await on_the_roll(patient.client, entry("ahead", "q", jobs=(job,)))
    assert await patient.told() == [
        "warning worker ahead: its clock is at least 1 min 30 s ahead of this machine's"
    ]


@in_loop
async def test_a_worker_that_found_its_clock_behind_is_reported() -> None:
    patient = await _well()
    behind = msgspec.structs.replace(entry("late", "q"), clock_ahead_ms=-7_000)
    await on_the_roll(patient.client, behind)
    assert await patient.told() == [
        "warning worker late: its clock is 7 s behind the members' clocks"
    ]


@in_loop
async def test_slow_reads_are_reported() -> None:
    facts = attrs.evolve(await (await _well()).facts(), read_ms=(1.0, 300.0, 900.0))
    assert [_told(each) for each in findings(facts)] == ["warning store: a read takes 300 ms"]


@in_loop
async def test_parked_jobs_of_a_queue_that_is_closed_or_has_no_worker_are_reported_as_such() -> (
    None
):
    patient = await _well()
    for queue in ("q", "unserved"):
        await patient.store.enqueue_many([NewJob(queue, Job("f", limits=("disk",)))])
    await patient.store.pause("q")
    unserved, paused = await patient.told()  # at once, as these jobs do not tell their age
    assert unserved.startswith("error queue unserved: 1 job has waited for 0 s: no live worker")
    assert paused.startswith("warning queue q: 1 job has waited for 0 s: it is closed by pause")


@in_loop
async def test_the_console_shows_the_reason_for_a_pause_that_blocks_jobs() -> None:
    pytest.importorskip("starlette")
    from coord.workers.console.console import Console
    from coord.workers.console.needs import find_needs

    store = (await _well()).store
    await store.pause("q", "a new disk")
    await ready(store, waited_ms=3_600_000)
    (need,) = await find_needs(Console.of(store), await read_overview(store))
    assert need.details == ("Paused: a new disk",)
