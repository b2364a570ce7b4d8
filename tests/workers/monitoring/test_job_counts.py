"""The numbers of all jobs, and what reading them costs."""

from typing import Any

from coord.testing.local import LocalClient, LocalCluster, in_loop
from coord.workers.jobs.job import Job
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.rule import Rule
from coord.workers.limits.store import LimitStore
from coord.workers.monitoring.job_counts import count_jobs
from coord.workers.testing.hand_timer import HandTimer


class CountingClient(LocalClient):
    """Counts the keys that came back."""

    def __init__(self, cluster: LocalCluster) -> None:
        super().__init__(cluster)
        self.keys_read = 0

    async def txn(self, *args: Any, **options: Any) -> Any:
        reply = await super().txn(*args, **options)
        self.keys_read += sum(len(getattr(each, "kvs", ())) for each in reply.replies)
        return reply

    async def get(self, key: Any, **options: Any) -> Any:
        reply = await super().get(key, **options)
        self.keys_read += len(reply.kvs)
        return reply


@in_loop
async def test_jobs_are_counted_and_the_oldest_is_found_whatever_its_priority() -> None:
    cluster, timer = LocalCluster(), HandTimer()
    client = CountingClient(cluster)
    store = JobStore(client, timer=timer)
    await store.enqueue("mail", Job("send", created_unix_ms=timer.now_unix_ms()), priority=1)
    timer.advance(30_000)
    for _ in range(300):
        await store.enqueue("mail", Job("send", created_unix_ms=timer.now_unix_ms()), priority=9)
    await store.pause("mail", "deploy")
    await LimitStore(client, timer=timer).set("api", Rule(concurrency=1))
    timer.advance(1_000)

    client.keys_read = 0
    numbers = await count_jobs(store)
    assert client.keys_read < 20

    (mail,) = numbers.queues
    assert mail.counts[State.READY] == 301
    assert numbers.waiting_s == {"mail": 31.0}
    assert list(mail.shut) == ["pause"]
    assert numbers.limits == {"api": (0, False)}
    assert (numbers.workers, numbers.schedules_late) == (0, 0)
    assert numbers.demand == {"mail": 0}
    await store.resume("mail")
    assert (await count_jobs(store)).demand == {"mail": 301}
