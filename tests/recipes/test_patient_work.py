"""Under a patient session, a restart that takes longer than the lease repeats no work."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

import coord
from coord.recipes import blocking
from coord.testing.local_cluster import free_base_port, started_cluster
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.integration, pytest.mark.timeout(300)]


def test_builds_and_consumers_deliver_when_the_cluster_is_back(tmp_path: Path) -> None:
    base, computing, down = free_base_port(1), threading.Event(), threading.Event()
    computed: list[int] = []

    def compute(leadership: blocking.Leadership) -> str:
        computed.append(leadership.token)
        computing.set()
        down.wait(TIMEOUT_S)
        return "index"

    with ExitStack() as store, ThreadPoolExecutor() as pool:
        cluster = store.enter_context(started_cluster(tmp_path, nodes=1, base_port=base))
        with coord.connect(cluster.endpoints, timeout=3) as client:
            patient, hasty = client.session(ttl=8, patient=True), client.session(ttl=10)
            queue, build = blocking.Queue(client, "q/"), blocking.Build(client, "b/")
            queue.put("work")
            consumer = blocking.Consumer(queue, patient, "busy")
            (item,) = consumer.take()
            taking = pool.submit(blocking.Consumer(queue, patient, "idle").take)
            builds = [pool.submit(build.take_part, each, compute) for each in (None, patient)]
            assert computing.wait(TIMEOUT_S)
            store.close()
            down.set()
            completing = pool.submit(consumer.complete, item)
            assert hasty.lost.wait(TIMEOUT_S)
            store.enter_context(started_cluster(tmp_path, nodes=1, base_port=base))
            assert completing.result(TIMEOUT_S)
            assert [each.result(TIMEOUT_S).value for each in builds] == [b"index"] * 2
            queue.put("more")
            assert [(each.body, each.attempt) for each in taking.result(TIMEOUT_S)] == [
                (b"more", 1)
            ]
    assert len(computed) == 1
