"""A scheduled durable function holds its unique key from its start to its end."""

import pytest

from coord.workers import App, Flow, Kit, NoRetry, State, Unique

pytestmark = pytest.mark.quick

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
