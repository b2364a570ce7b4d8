"""Which queues fit a pattern, and what the search for those with jobs costs."""

from pathlib import Path

import pytest

from coord.errors import Misuse
from coord.testing.local import LocalCluster, in_loop
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.queue_patterns import (
    best_match,
    check_queue_or_pattern,
    queues_with_jobs,
)
from coord.workers.worker_registry import read_entry
from simulation.cluster.harness.counting_client import CountingClient

GOLDEN = Path(__file__).parents[3] / "golden/worker-entry-patterns.json"


@pytest.mark.parametrize("text", ["*.high", "a*b", "a**", "**", "a/*", "a b*", "mail.?", ""])
def test_only_the_start_of_a_name_makes_a_pattern(text: str) -> None:
    with pytest.raises(Misuse):
        check_queue_or_pattern(text)


def test_a_name_goes_before_a_pattern_and_a_longer_pattern_before_a_shorter() -> None:
    entries = ("*", "mail.*", "mail.bulk", "m*")
    found = [best_match(entries, queue) for queue in ("mail.bulk", "mail.eu", "mail", "x")]
    assert found == ["mail.bulk", "mail.*", "m*", "*"]
    assert best_match(("mail.*", "a"), "mail") is None


def test_a_stored_entry_tells_what_its_worker_runs() -> None:
    entry = read_entry(GOLDEN.read_bytes())
    assert entry is not None
    assert [entry.runs(queue) for queue in ("urgent", "mail.new", "other")] == [True, True, False]


@in_loop
async def test_the_search_passes_over_ended_jobs_and_foreign_keys() -> None:
    client, places = CountingClient(LocalCluster()), Places()
    for queue in ("t.a", "t.a-b", "t.b", "t.c"):
        for part in ("dead", "done", "later"):
            for number in range(300):
                await client.put(f"coord/queue/{queue}/{part}/{number}")
    for number in range(300):
        await client.put(f"coord/queue/t.a/ready/{number}")
    for key in (b"t.a-b/parked/1", b"t.c/held/w/1", b"t.x", b"t.\xff/ready/1", b"u/ready/1"):
        await client.put(places.queues + key)
    client.take_counts()
    assert await queues_with_jobs(client, places, ["t.*"]) == ["t.a-b", "t.a", "t.c"]
    assert client.requests <= 4 * 3 + 1


def test_exclusions_and_failing_functions_are_read_from_the_golden_entry() -> None:
    entry = read_entry(GOLDEN.with_name("worker-entry-2.json").read_bytes())
    assert entry
    assert list(filter(entry.runs, ["mail", "video", "gpu.large", "new"])) == ["mail", "new"]
    assert entry.failing == ("convert",)
