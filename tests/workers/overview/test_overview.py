"""Looking at everything, what ended per second, and how it is shown."""

from typing import Any

import msgspec
from attrs import evolve

from coord.client.ops import Text
from coord.doctor.members import Member
from coord.errors import Unavailable
from coord.protocol.requests import MembersReply, MemberState, RangeReply
from coord.testing.local import LocalClient, LocalCluster, in_loop
from coord.workers.doctor.facts import find_facts
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.overview.reader import read_overview
from coord.workers.overview.text import as_json, head, parts, span_text
from coord.workers.overview.values import Overview, Rates, rates
from coord.workers.testing.hand_timer import START_UNIX_MS, HandTimer
from coord.workers.worker_registry import CurrentJob
from simulation.jobs.harness.samples import entry, in_office, on_the_roll, ready, status

NO_RATES = Rates({}, {})


class _Led(LocalClient):
    """A client of a cluster of which one member is silent."""

    async def statuses(self, *, timeout: float | None = None) -> dict[str, object]:
        return {"c2": Unavailable("timed out"), "c1": status(1)}


class _Noting(LocalClient):
    """Counts the jobs in line that somebody reads."""

    jobs_read = 0

    async def get(self, key: Text, **options: Any) -> RangeReply:
        reply = await super().get(key, **options)
        self.jobs_read += sum(b"/ready/" in kv.key for kv in reply.kvs)
        return reply


def _store() -> JobStore:
    return JobStore(LocalCluster().client(), timer=HandTimer())


@in_loop
async def test_one_overview_contains_all_parts() -> None:
    client = _Led(LocalCluster())
    store = JobStore(client, timer=HandTimer())
    await in_office(client, "w")
    job = CurrentJob("q:500000000000000010000", "f", 2, START_UNIX_MS - 5_000)
    await on_the_roll(client, entry("w", "q", jobs=(job,)))
    await client.put("coord/progress/q:500000000000000010000", '{"done":3,"total":9}')
    await ready(store)
    await store.pause("q")
    seen = await read_overview(store)
    assert [line for line, _ in head(seen)] == [
        f"revision {seen.revision}, steward w",
        "1 of 2 members answer; n1 leads term 3",
        "c2 is not responding: timed out",
    ]
    tables = {part.title: part.rows for part in parts(seen, NO_RATES, START_UNIX_MS)}
    assert tables["queues"] == (("q", "1", "0", "0", "0", "0", "0", "", "pause"),)
    running = ("q:500000000000000010000", "f", "2", "w", "5 s", "3/9", "")
    assert tables["running"] == (running,)
    assert tables["workers"][0][:6] == ("w", "box", "q", "4", "1", "7")


@in_loop
async def test_joining_and_non_voting_members_are_shown() -> None:
    class Grows(LocalClient):
        async def members(self, **_: Any) -> MembersReply:
            states = (
                MemberState(1, "n1", "p", "c", "leader"),
                MemberState(4, "n4", "p", "c", "learner", behind=12),
                MemberState(0, "n5", "p", "", "expected", silent_ms=-1),
            )
            return MembersReply(5, states)

    seen = await read_overview(JobStore(Grows(LocalCluster()), timer=HandTimer()))
    assert [line for line, _ in head(seen)][1:] == [
        "n4 is a non-voting member, 12 log entries behind",
        "n5 is expected and has not started yet",
    ]


@in_loop
async def test_jobs_are_counted_and_never_read() -> None:
    client = _Noting(LocalCluster())
    store = JobStore(client, timer=HandTimer())
    for _ in range(50):
        await ready(store)
    seen = await read_overview(store)
    assert seen.queues[0].counts[State.READY] == 50
    assert client.jobs_read <= 1


@in_loop
async def test_overviews_compare_equal_unless_their_content_changes() -> None:
    store = _store()
    await ready(store)
    first = await read_overview(store)
    await store.client.put("elsewhere", "x")
    second = await read_overview(store)
    assert second.revision > first.revision
    assert second.shows_the_same(first)
    await ready(store)
    assert not (await read_overview(store)).shows_the_same(second)


@in_loop
async def test_rates_count_the_jobs_that_ended_between_two_overviews() -> None:
    before = await read_overview(_store())
    worker = entry("w", "q")
    queue = QueueView("q", dict.fromkeys(State, 0), {}, "", "", 1)
    before = evolve(before, workers=(worker,), queues=(queue,))
    did = msgspec.structs.replace(worker, done=27)
    counts = {**queue.counts, State.DONE: 8, State.DEAD: 2}
    now = _later(evolve(before, workers=(did,), queues=(evolve(queue, counts=counts),)), 2_000)
    assert rates(before, now) == Rates({"q": 5.0}, {"w": 10.0})
    assert rates(None, now) == NO_RATES
    assert rates(now, now) == NO_RATES


def test_spans_of_time_have_two_units_at_most() -> None:
    spans = {0: "0 s", 999: "0 s", 61_000: "1 min 1 s", 3_600_000: "1 h", 180_061_000: "2 d 2 h"}
    assert {ms: span_text(ms) for ms in spans} == spans


@in_loop
async def test_a_truncated_list_shows_how_many_more_there_are() -> None:
    seen = await read_overview(_store())
    many = tuple(entry(f"w{number}", "q") for number in range(30))
    (part,) = parts(evolve(seen, workers=many), NO_RATES, START_UNIX_MS)
    assert len(part.rows) + part.more == 30
    assert part.more > 0


@in_loop
async def test_programs_get_every_part() -> None:
    seen = evolve(
        await read_overview(_store()), members=(Member("c1", status(1)), Member("c2", error="x"))
    )
    told = as_json(seen, NO_RATES)
    assert told["members"][0]["name"] == "n1"
    assert told["members"][1] == {"endpoint": "c2", "error": "x"}


def _later(overview: Overview, by_ms: int) -> Overview:
    return evolve(overview, unix_ms=overview.unix_ms + by_ms)


@in_loop
async def test_a_slow_login_is_not_taken_for_silent_members() -> None:
    answers = [Unavailable("timed out"), status(1)]

    class Slow(LocalClient):
        async def statuses(self, *, timeout: float | None = None) -> dict[str, object]:
            return {"c1": answers.pop(0) if answers else status(1)}

    facts = await find_facts(JobStore(Slow(LocalCluster()), timer=HandTimer()))
    assert [member.status for member in facts.members] == [status(1)]
