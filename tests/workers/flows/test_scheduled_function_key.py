"""A scheduled durable function holds its unique key from its start to its end."""

import pytest

from coord.workers import App, Flow, Kit, NoRetry, PipelineBuilder, State, Unique

app = App()


@app.job(unique=Unique(key="{customer}", policy="keep"))
def sync(flow: Flow, customer: str) -> None:
    flow.sleep(60)
    if not flow.wait("parsed", bool):
        raise NoRetry


@pytest.mark.parametrize("end", ["done", "dead", "cancelled", "cancelled now", "deleted"])
def test_the_key_is_held_while_the_function_waits(end):
    with Kit(app, start="2026-03-02T00:59:00Z", check_failures=False) as kit:
        app.schedule("sync.acme", "0 1 * * *", sync.call("acme"))
        kit.advance(minutes=5)
        scheduled = sync.find(customer="acme")
        assert sync.enqueue("acme").id == scheduled.id
        app.jobs.wake(scheduled.id)  # a replay that records nothing
        kit.run()
        assert sync.enqueue("acme").id == scheduled.id
        if end == "deleted":
            app.jobs.delete(scheduled.id)
        elif end.startswith("cancelled"):
            scheduled.cancel(now=end.endswith("now"))
        else:
            scheduled.signal("parsed", end == "done")
        kit.run()
        assert not kit.client.get("coord/unique/", prefix=True).kvs
        if end == "done":
            assert sync.find(customer="acme").status().state is State.DONE
        assert sync.enqueue("acme").id != scheduled.id


def test_a_retried_function_has_its_key_before_it_is_claimed():
    with Kit(app, start="2026-03-02T00:59:00Z", check_failures=False) as kit:
        app.schedule("sync.acme", "0 1 * * *", sync.call("acme"))
        kit.advance(minutes=5)
        scheduled = sync.find(customer="acme")
        scheduled.signal("parsed", False)
        kit.run()
        app.jobs.replay(scheduled.id)
        assert sync.enqueue("acme").id == scheduled.id
        scheduled.cancel()
        kit.run()
        assert not kit.client.get("coord/unique/", prefix=True).kvs


def test_retried_functions_of_one_stage_take_their_key_in_turn():
    app = App()
    broken = [True]
    events = []

    @app.job(unique=Unique(key="ledger"))
    def post(flow: Flow, number: int) -> None:
        flow.step(check)
        flow.step(note, "start")
        flow.sleep(60)
        flow.step(note, "end")

    def check() -> None:
        if broken[0]:
            raise NoRetry

    def note(event: str) -> None:
        events.append(event)

    builder = PipelineBuilder("night")
    builder.calls("post", [post.call(1), post.call(2)])
    with Kit(app, check_flows=False, check_failures=False) as kit:
        pipeline = app.pipelines.start(builder.build())
        kit.advance(minutes=1)
        broken[0] = False
        app.pipelines.retry(pipeline)
        kit.advance(minutes=5)
    assert events == ["start", "end"] * 2
