"""Workers may write everything, but do not reach other queues for a user who may write only one."""

import msgspec
import pytest

from coord.errors import Misuse
from coord.workers import App, Flow, Kit, Pipeline, Stage, Unique, listed
from coord.workers.jobs.durable import FlowKeys, SentSignal, Start
from coord.workers.jobs.events import EventType, LifecycleEvent
from coord.workers.jobs.job import Job, encode_job
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import group_of

app = App(bind_queues={"refund": ["pay.*"]})
ran: list[str] = []


@app.job(queue="pay")
def refund() -> None:
    ran.append("refund")


@app.job(queue="mail")
async def send() -> None:
    ran.append("send")


@app.job(queue="mail", unique=Unique())
def digest(flow: Flow) -> None:
    flow.wait("end")


@app.on_event("job.cancelled", "job.expired", only="order")
def alert(event: LifecycleEvent) -> None:
    ran.append(event.subject)


@pytest.fixture
def kit():
    ran.clear()
    with Kit(app) as kit:
        yield kit


@pytest.mark.parametrize(("job", "queue"), [(refund, "mail"), (send, "pay.eu"), (digest, "pay")])
def test_a_bound_function_does_not_run_from_another_queue(kit, job, queue):
    ending = job.options(queue=queue).enqueue().wait()
    assert (ending.state, ending.attempt, ran) == (State.DEAD, 1, [])
    assert f"does not run from the queue {queue}" in ending.cause


@pytest.mark.parametrize("queue", ["pay", "pay.eu"])
def test_it_runs_from_its_own_and_its_further_queues(kit, queue):
    refund.options(queue=queue).enqueue().result()
    assert ran == ["refund"]


@pytest.mark.parametrize("given", [["pay"], {"refund": "a/b"}, "yes"])
def test_invalid_bindings_are_refused(given):
    with pytest.raises(Misuse):
        App(bind_queues=given)


def test_a_job_cannot_join_a_stage_by_naming_it(kit):
    app.jobs.pause("pay")
    pipeline = app.pipelines.start(Pipeline("p", (Stage("s", listed(refund.call())),)))
    kit.run()
    forged = encode_job(Job("send", group=group_of(pipeline, "s")))
    kit.client.put(app.places.queue("mail").ready + b"5", forged, sequence=True)
    kit.run()
    app.jobs.resume("pay")
    assert app.pipelines.wait(pipeline).state.value == "done"
    assert ran == ["refund"]


def test_a_signal_starts_no_job_that_its_sender_may_not_enqueue(kit, caplog):
    handle = digest.enqueue()
    kit.run()
    forged = SentSignal(b"\xc0", start=Start("pay", 4, encode_job(Job("refund", unique="0" * 32))))
    kit.client.txn(success=[FlowKeys(app.places, handle.id).sending("left", forged)])
    handle.signal("end")
    kit.run()
    assert (handle.wait().state, ran) == (State.DONE, [])
    assert "its sender may not enqueue" in caplog.text


def test_under_a_queue_only_cancellations_of_its_jobs_are_events(kit):
    kit.run()
    for kind, subject in (("cancelled", "mail:1"), ("cancelled", "pay:2"), ("expired", "mail:3")):
        event = msgspec.json.encode(LifecycleEvent(EventType(f"job.{kind}"), "order", subject))
        kit.client.put(app.places.events + b"mail:", event, sequence=True)
    kit.run()
    assert ran == ["mail:1"]
