"""A worker of the previous release treats a job with `retry_for` as one of its own."""

from typing import Any

import pytest

from coord.testing.local_cluster import started_cluster, wait_for
from coord.workers import App, Pipeline, Stage, State, listed
from coord.workers.jobs.job import attempts_within
from tests.releases.shop_site import PATIENCE_S, ROOT, ShopSite

pytestmark = [pytest.mark.integration, pytest.mark.long, pytest.mark.timeout(600)]
SHOP = """
import os
from coord.workers import App, Context, Flow, Retry

app = App()

def note(what):
    with open("effects", "a") as file:
        print(what, file=file)

@app.job(retry_for=100)
def send(ctx: Context, how: str) -> None:
    note(f"{how} {ctx.attempt}")
    if how == "crash" and ctx.attempt == 1:
        os.kill(os.getpid(), 9)
    raise Retry("busy", after=3600 if how != "quick" and ctx.attempt == 1 else 0)

def step(flow):
    note(f"step {flow.attempt}")
    raise Retry("busy", after=3600 if flow.attempt == 1 else 0)

@app.job(retry_for=100)
def order(flow: Flow) -> None:
    flow.step(step, flow)
"""


def test_it_keeps_the_time_gives_all_attempts_and_edits_the_schedules(previous_release, tmp_path):
    old, new = previous_release, ROOT
    with started_cluster(tmp_path, nodes=1) as cluster:
        site = ShopSite(tmp_path, cluster.endpoints)
        (tmp_path / "shop.py").write_text(SHOP)
        (tmp_path / "effects").touch()
        app = App(cluster.endpoints)
        shop: dict[str, Any] = {"app": app, "__name__": "shop"}
        exec(SHOP.replace("app = App()", ""), shop)
        send, order = shop["send"], shop["order"]
        count = attempts_within(100_000, send.default_options.backoff)

        def until(is_so, what):
            wait_for(is_so, PATIENCE_S, lambda: f"{what}: {site.effects()}")

        with app:
            with site.worker(new, "new", "--format-level", "2"):  # it makes the first attempts
                handles = [send.enqueue("wait"), order.enqueue()]
                until(lambda: all(it.status().state is State.LATER for it in handles), "waiting")
                handles.append(crash := send.enqueue("crash"))
                until(lambda: crash.status().job.history, "the crash")
                app.jobs.pause("default")
            with site.worker(old, "old"):
                for each in handles[:2]:
                    app.jobs.wake(each.id)
                app.jobs.resume("default")
                handles[0].wait(timeout=PATIENCE_S)
                own = send.options(retry_for=10).call("quick")
                app.schedule("declared", "0 0 1 1 *", send.call("quick"))
                app.schedule("own", "0 0 1 1 *", own)
                app.schedule("staged", "0 0 1 1 *", Pipeline("p", (Stage("s", listed(own)),)))
                site.coord(old, "schedule", "pause", "declared", "own", "staged")
                assert {each.wait(timeout=PATIENCE_S).state for each in handles} == {State.DEAD}
                jobs = [each.status().job for each in handles]
    assert [(it.retry_for_ms, it.attempts_max) for it in jobs] == [(100_000, count)] * 3
    runs = [f"{how} {n}" for how in ("wait", "step", "crash") for n in range(1, count + 1)]
    assert site.effects() == sorted(runs)
