"""A batch consists of the jobs that waited when its gate opened."""

import pytest

from coord.errors import Misuse
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.workers import App, Gate, Kit, Limit, QueueSize, Signal
from coord.workers.jobs.fleet.functions import RELEASED
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.transitions import IN_READY

APPROVAL = Gate("g", Signal("go"), "q", "empty")


class _Shop:
    def __init__(self) -> None:
        self.app, self.ran = App(), list[int]()

        @self.app.job(queue="q")
        def send(number: int, text: str = "") -> None:
            self.ran.append(number)

        self.send, self.kit = send, Kit(self.app)

    def run(self) -> list[int]:
        self.kit.run()
        return sorted(self.ran)

    def approve(self) -> list[int]:
        self.app.gates.signal("g", "go")
        return self.run()

    def release_with_a_parked_job(self, gate: Gate = APPROVAL) -> None:
        self.app.gates.set(gate)
        self.app.jobs.pause("other")
        self.send.options(queue="other", order="k").enqueue(0)
        self.app.enqueue_many([self.send.options(order="k").call(1), self.send.call(2)])
        assert self.approve() == [2]


@pytest.fixture
def shop():
    made = _Shop()
    with made.kit:
        yield made


@pytest.mark.parametrize("hold_returned", [False, True])
@pytest.mark.parametrize("options", [{}, {"priority": 9}, {"limits": ("disk",)}])
def test_a_later_job_needs_its_own_approval(shop, options, hold_returned):
    shop.release_with_a_parked_job(Gate("g", Signal("go"), "q", "empty", "", hold_returned))
    shop.send.options(**options).enqueue(9)
    assert shop.run() == [2]
    assert list(shop.app.gates.explain("g").lines())[2:] == [
        "it closes once that batch is claimed; later jobs wait until",
        "  no  signal go was given",
    ]
    shop.app.jobs.resume("other")
    assert shop.run() == [0, 1, 2]
    assert shop.approve() == [0, 1, 2, 9]


def test_the_next_batch_neither_waits_for_a_parked_member_nor_counts_it(shop):
    shop.release_with_a_parked_job(Gate("g", QueueSize("q", 2), "q", "empty"))
    shop.send.enqueue(3)
    assert shop.run() == [2]
    shop.send.enqueue(4)
    assert shop.run() == [2, 3, 4]


def test_behind_a_large_batch_the_next_one_is_counted_after_a_pause(shop, monkeypatch):
    monkeypatch.setattr("coord.workers.gates.chore.RECOUNT_JOBS_PER_S", 1)
    shop.release_with_a_parked_job(Gate("g", QueueSize("q", 1), "q", "empty"))
    before_unix_ms = shop.app.gates.explain("g").state.since_unix_ms
    shop.send.options(delay=0.1).enqueue(9)
    shop.kit.advance(seconds=5)
    assert shop.app.gates.explain("g").state.since_unix_ms >= before_unix_ms + 1_000
    assert shop.ran == [2, 9]


@pytest.mark.parametrize("limits", [(), ("disk",)])
def test_a_job_that_was_still_delayed_is_no_member(shop, limits):
    shop.send.options(delay=1, limits=limits).enqueue(9)
    shop.release_with_a_parked_job()
    shop.kit.advance(hours=1)
    assert shop.ran == [2]


def test_later_jobs_join_on_request(shop):
    gate = Gate("g", Signal("go"), "q", "empty", admit_late=True)
    shop.app.gates.set(gate)
    shop.app.limits.set("slow", Limit(rate=1, period_ms=60_000))
    shop.app.enqueue_many(shop.send.options(limits=("slow",)).call(number) for number in (0, 1))
    assert shop.approve() == [0]
    shop.send.enqueue(9)
    assert shop.run() == [0, 9]


@pytest.mark.parametrize(("keep", "ran"), [(None, [0, 1, 2]), (False, [0, 2])])
def test_a_new_condition_strands_no_member_unless_the_gate_is_reset(shop, keep, ran):
    shop.release_with_a_parked_job()
    shop.app.gates.set(Gate("g", Signal("other"), "q", "empty"), keep=keep)
    shop.app.jobs.resume("other")
    assert shop.run() == ran


def test_only_a_batch_gate_admits_late_jobs(shop):
    with pytest.raises(Misuse, match="admit_late needs rearm 'empty'"):
        shop.app.gates.set(Gate("g", Signal("go"), "q", admit_late=True))


def test_shutting_the_gate_takes_the_release_back(shop):
    shop.release_with_a_parked_job()
    shop.app.gates.shut("g")
    shop.app.jobs.resume("other")
    assert shop.run() == [0, 2]
    assert shop.approve() == [0, 1, 2]


def test_an_outdated_entry_lets_no_job_pass(shop):
    shop.release_with_a_parked_job()
    item = JobId.parse(shop.send.enqueue(9).id).item
    entry = shop.app.places.queue("q").left(RELEASED.kind) + item.encode()
    shop.kit.client.put(entry, IN_READY)
    assert shop.run() == [2]
    assert shop.approve() == [2, 9]


def test_a_batch_of_the_largest_jobs_passes_a_limit(shop):
    shop.app.limits.set("queue.q", Limit(concurrency=8))
    shop.app.gates.set(APPROVAL)
    shop.send.enqueue(0, "x")
    (kv,) = shop.kit.client.get(shop.app.places.queue("q").parked, prefix=True).kvs
    for number in range(1, 6):
        shop.send.enqueue(number, "x" * (VALUE_BYTES_MAX - len(kv.value)))
    assert shop.approve() == list(range(6))


def test_a_batch_of_many_pages_runs_whole(shop):
    shop.app.gates.set(APPROVAL)
    shop.app.enqueue_many(shop.send.call(number) for number in range(600))
    assert shop.approve() == list(range(600))
