"""Outcomes that depend on the connections and the memory of a real member."""

import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

import coord
from coord.testing.local_cluster import started_cluster, stop
from coord.workers import App, State
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration
app = App()


@app.job(max_attempts=1)
async def report(number: int, lines: int = 0) -> None:
    sys.stdout.writelines(f"report {number:5} line {line:5} of {lines}\n" for line in range(lines))


@contextmanager
def running_worker(name, endpoints):
    command = [sys.executable, "-m", "coord.cli", "worker", "start", "-A", "test_real_member:app"]
    command += ["-n", name, "-c", "16", "--endpoints", endpoints, "--log-level", "error"]
    process = subprocess.Popen(command)
    try:
        yield process
    finally:
        stop(process)


def test_jobs_that_arrive_after_a_workers_death_are_not_lost_with_it(folder):
    with (
        started_cluster(folder, nodes=1) as cluster,
        App(endpoints=cluster.endpoints) as producer,
        coord.connect(cluster.endpoints) as client,
        running_worker("first", cluster.endpoints) as first,
        running_worker("second", cluster.endpoints),
    ):
        until(lambda: client.get(producer.places.workers, prefix=True).count == 2)
        list(
            producer.results(producer.enqueue_many(map(report.call, range(20))), timeout=TIMEOUT_S)
        )
        first.send_signal(signal.SIGKILL)
        first.wait()
        client.put("the member has seen the closed connection", "")
        handles = [producer.enqueue_many([report.call(number)])[0] for number in range(20)]
        with guaranteed():
            assert {handle.wait(timeout=TIMEOUT_S).state for handle in handles} == {State.DONE}


@pytest.mark.campaign
def test_the_logs_of_finished_jobs_do_not_fill_a_small_member(folder):
    with (
        started_cluster(folder, nodes=1, options=["--memory-bytes", str(200 << 20)]) as cluster,
        App(endpoints=cluster.endpoints) as producer,
        running_worker("w", cluster.endpoints),
    ):
        for first in range(0, 4000, 250):  # each prints 20 KB
            calls = (report.call(number, 650) for number in range(first, first + 250))
            outcomes = producer.results(producer.enqueue_many(calls), timeout=TIMEOUT_S)
            assert {outcome.error for outcome in outcomes} == {None}
