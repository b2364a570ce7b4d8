"""The job of a stage or schedule does not wait permanently for newer holders of its unique key."""

import contextvars

import pytest

from coord.workers import (
    App,
    Context,
    Flow,
    Gate,
    Kit,
    Order,
    PipelineBuilder,
    PipelineDone,
    Unique,
)
from coord.workers.worker.claiming import scheduled_keys


@pytest.fixture(autouse=True)
def _patience_of_six_minutes(monkeypatch):
    monkeypatch.setattr(scheduled_keys, "PATIENCE_MS", 360_000)


class Poller:
    """A function that records its calls, and whether any two have overlapped."""

    def __init__(self, policy="keep", run_s=0, delay_s=0):
        self.app = App()
        self.kit = Kit(self.app, start="2026-01-01T00:59:59")
        self.calls = []
        self.during_run = None
        self.running = 0
        self.has_overlapped = False

        @self.app.job(unique=Unique(key="{table}", policy=policy))
        def poll(ctx: Context, table: str, caller: str, rounds: int = 0) -> None:
            self.calls.append(caller)
            self.running += 1
            self.has_overlapped |= self.running > 1
            if self.during_run and caller != "chain":
                self.during_run()
            self.kit.advance(seconds=run_s if caller == "chain" else 30)
            self.running -= 1
            if rounds:
                ctx.spawn(poll.options(delay=delay_s).call(table, caller, rounds - 1))

        self.poll = poll

    def start_stage(self, job, *args):
        builder = PipelineBuilder("nightly")
        builder.stage(job)(*args)
        self.app.pipelines.start(builder.build())


@pytest.mark.parametrize(
    ("way", "run_s", "delay_s", "earlier_calls"), [("stage", 0, 55, 1), ("schedule", 55, 0, 7)]
)
def test_a_chain_of_spawns_lets_the_job_run_and_then_continues(way, run_s, delay_s, earlier_calls):
    poller = Poller(run_s=run_s, delay_s=delay_s)
    with poller.kit as kit:
        poller.poll.enqueue("sales", "chain", 9)
        if way == "stage":
            poller.start_stage(poller.poll, "sales", "nightly")
        else:
            poller.app.schedule("nightly", "0 1 * * *", poller.poll.call("sales", "nightly"))
        kit.advance(minutes=13)
    assert poller.calls == [
        *["chain"] * earlier_calls,
        "nightly",
        *["chain"] * (10 - earlier_calls),
    ]
    assert not poller.has_overlapped


@pytest.mark.parametrize("policy", ["keep", "replace", "debounce"])
@pytest.mark.parametrize("wait", ["delay", "gate"])
def test_a_stage_runs_before_an_older_holder_that_is_waiting(wait, policy):
    poller = Poller(policy)
    poller.app.declare_gate(Gate("after", PipelineDone("nightly"), queue="after"))
    options = {"delay": "3m"} if wait == "delay" else {"queue": "after"}
    with poller.kit as kit:
        poller.poll.options(**options).enqueue("sales", "chain")
        kit.run()
        poller.start_stage(poller.poll, "sales", "nightly")
        kit.advance(minutes=4)
    assert poller.calls == ["nightly", "chain"]
    assert not poller.has_overlapped


def test_a_brief_wait_of_a_stage_delays_the_next_spawn_only_briefly():
    app = App()
    calls = []

    @app.job(unique=Unique(key="sales", policy="keep"))
    def poll(flow: Flow, caller: str) -> None:
        flow.step(calls.append, caller)
        if caller == "first":
            flow.sleep(2)
            flow.spawn(poll.call("second"))

    builder = PipelineBuilder("nightly")
    builder.stage(poll)("nightly")
    with Kit(app, check_flows=False) as kit:
        poll.enqueue("first")
        kit.run()
        app.pipelines.start(builder.build())
        kit.advance(seconds=4)
    assert calls == ["first", "nightly", "second"]


def test_a_chain_of_durable_functions_lets_the_job_run():
    app = App()
    calls = []

    @app.job(unique=Unique(key="sales", policy="keep"))
    def poll(flow: Flow, caller: str) -> None:
        flow.step(calls.append, caller)
        flow.sleep(55)
        flow.spawn(poll.call(caller))

    builder = PipelineBuilder("nightly")
    builder.stage(poll)("nightly")
    with Kit(app, check_flows=False) as kit:
        poll.enqueue("chain")
        pipeline = app.pipelines.start(builder.build())
        kit.advance(minutes=3)
        assert calls == ["chain", "nightly", "chain", "chain"]
        assert app.pipelines.status(pipeline).state.value == "done"


def test_crossed_unique_keys_and_order_keys_do_not_deadlock():
    poller = Poller()

    def in_line(key):
        return poller.poll.options(order=Order(key, on_dead="skip"))

    with poller.kit as kit:
        poller.app.jobs.pause("default")
        poller.start_stage(in_line("a"), "sales", "stage a")
        poller.start_stage(in_line("b"), "stock", "stage b")
        kit.run()
        in_line("a").enqueue("stock", "chain")
        in_line("b").enqueue("sales", "chain")
        poller.app.jobs.resume("default")
        kit.advance(minutes=2)
    assert sorted(poller.calls) == ["chain", "chain", "stage a", "stage b"]


def test_the_replacement_of_a_holder_also_waits_for_the_borrower():
    poller = Poller(policy="replace")
    with poller.kit as kit:
        poller.app.jobs.pause("default")
        poller.start_stage(poller.poll.options(priority=0), "sales", "nightly")
        kit.run()
        poller.poll.options(delay="1d").enqueue("sales", "never")
        poller.app.jobs.resume("default")
        poller.during_run = lambda: contextvars.Context().run(poller.poll.enqueue, "sales", "chain")
        kit.advance(minutes=8)
    assert poller.calls == ["nightly", "chain"]
    assert not poller.has_overlapped


@pytest.mark.parametrize("priority", [0, 9])  # either job's entry of the key may come first
def test_a_durable_borrower_can_wait_for_the_holder(priority):
    app = App()
    results = []

    @app.job(unique=Unique(key="sales", policy="keep"))
    def sync(flow: Flow, is_stage: bool) -> str:
        if is_stage:
            flow.step(results.append, sync.enqueue(False).result())
        return "synced"

    builder = PipelineBuilder("nightly")
    builder.stage(sync.options(priority=priority))(True)
    with Kit(app, check_flows=False) as kit:
        app.jobs.pause("default")
        app.pipelines.start(builder.build())
        kit.run()
        sync.options(delay="7m").enqueue(False)
        app.jobs.resume("default")
        kit.advance(minutes=8)
    assert results == ["synced"]


@pytest.mark.parametrize("holder", ["function", "job behind the function"])
@pytest.mark.parametrize("child_order", ["ann", "bob"])
def test_a_job_passes_a_started_function_only_if_that_waits_for_its_order_key(holder, child_order):
    app = App()
    calls = []

    @app.job(unique=Unique(key="sales", scope="space"))
    def sync(caller: str) -> None:
        calls.append(caller)

    @app.job
    def child() -> None:
        calls.append("child")

    key = Unique(key="sales", scope="space") if holder == "function" else None

    @app.job(unique=key, order=Order("eve"))
    def parent(flow: Flow) -> None:
        flow.sleep(5)
        child.options(order=Order(child_order), delay=5).enqueue().result()
        flow.step(calls.append, "parent")

    builder = PipelineBuilder("nightly")
    builder.stage(sync.options(order=Order("ann", on_dead="skip")))("stage")
    others = ["child", "parent"]
    with Kit(app, check_flows=False) as kit:
        parent.enqueue()
        if key is None:
            sync.options(order=Order("eve")).enqueue("holder")
            others.append("holder")
        app.pipelines.start(builder.build())
        kit.advance(seconds=20)
    is_first = child_order == "ann" or holder != "function"  # a started function never lends
    assert calls == (["stage", *others] if is_first else [*others, "stage"])
