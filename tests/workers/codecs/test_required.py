"""With required encryption, workers run only what a holder of the key has asked for."""

from pathlib import Path

import msgspec
import pytest

from coord.cli.jobs.parts import pipeline_source
from coord.errors import Misuse
from coord.workers import (
    App,
    Context,
    Encryption,
    Flow,
    ForEach,
    Kit,
    Pipeline,
    Stage,
    listed,
    template,
)
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fields.encoded import SEAL, encoded_text
from coord.workers.jobs.fleet.functions import KnownFunctions
from coord.workers.jobs.job import Job
from coord.workers.jobs.lifecycle.durable import FlowKeys, SentSignal
from coord.workers.jobs.lifecycle.events import LifecycleEvent
from coord.workers.jobs.run_info import RunInfo, run_headers
from coord.workers.jobs.states import State
from coord.workers.schedules.settings import with_settings
from coord.workers.testing.kit_flows import NotDeterministic

KEYS = {1: bytes(32)}
GOLDEN = Path(__file__).parents[2] / "golden/sealed-call-1.json"
app = App(codecs=[Encryption(KEYS, required=True)])
ran: list[object] = []


@app.job
def send(to: str = "", body: str = "") -> None:
    ran.append((to, body))


@app.job(plain_result=True)
async def report(ctx: Context) -> list[str]:
    ran.append(ctx.run.params)
    return ["ann"]


@app.job
def approve(flow: Flow, to: str) -> None:
    send.enqueue(to, flow.wait("text", str)).result()


@app.on_event("pipeline.done")
def alert(event: LifecycleEvent) -> None:
    ran.append(event.name)


@pytest.fixture
def kit():
    ran.clear()
    with Kit(app) as kit:
        yield kit
        assert b"secret" not in b"".join(
            kv.value for kv in kit.client.get("coord/", prefix=True).kvs
        )


def stored(call):
    return call.new_job(0).job.args


ANN, EVE = stored(send.call("ann", "secret")), stored(send.call("eve", "hello"))
FORGED = {
    "plain": {"to": "eve"},
    "without arguments": {},
    "plain beside encrypted": ANN | {"to": "eve"},
    "of two calls": ANN | {"to": EVE["to"]},
    "with one left out": {name: ANN[name] for name in ANN if name != "to"},
    "with one added": stored(send.call(body="secret")) | {"to": EVE["to"]},
    "without its seal": {name: ANN[name] for name in ANN if name != SEAL},
    "with the seal of another function": stored(report.call()),
    "with a seal that needs no key": ANN | {SEAL: encoded_text([], b'j["", "to", "body"]')},
}


@pytest.mark.parametrize("kind", FORGED)
def test_a_forged_call_is_dead_without_running(kit, kind):
    outcome = app.handle(app.jobs.enqueue("default", Job("send", FORGED[kind]))).wait()
    assert (outcome.state, outcome.attempt, ran) == (State.DEAD, 1, [])
    assert "send requires encryption" in outcome.cause


def test_a_stored_call_and_its_parameters_stay_readable(kit):
    for job in msgspec.json.decode(GOLDEN.read_bytes(), type=list[Job]):
        app.handle(app.jobs.enqueue("default", job)).result()
    assert ran == [("ann", "secret"), {"n": 1}]


@pytest.mark.parametrize("sealed", [True, False])
def test_before_it_is_required_both_kinds_of_calls_run(sealed):
    lenient = App(codecs=[Encryption(KEYS, sealed=sealed, required=False)])
    job = lenient.job(name="send")(lambda to, body="": to)
    assert (SEAL in stored(job.call("ann"))) == sealed
    with Kit(lenient):
        for args in (ANN, {"to": "ann"}):
            assert (
                lenient.handle(lenient.jobs.enqueue("default", Job("send", args))).result() == "ann"
            )


def test_a_durable_function_takes_only_encrypted_signals(kit):
    handle = approve.enqueue("ann")
    plain = SentSignal(msgspec.msgpack.encode("forged"))
    kit.client.txn(success=[FlowKeys(app.places, handle.id).sending("text", plain)])
    with pytest.raises(NotDeterministic, match=r"suspended: .* requires encryption"):
        kit.run()
    assert ran == []


def test_a_durable_function_takes_an_encrypted_signal(kit):
    handle = approve.enqueue("ann")
    handle.signal("text", "secret")
    handle.result()
    assert ran == [("ann", "secret")]


PIPELINE = Pipeline("p", (
    Stage("a", listed(report.call())),
    Stage("b", for_each=ForEach("a", template(send, body="secret"), "to")),
))  # fmt: skip


def test_pipelines_and_handlers_run_with_what_the_steward_adds(kit):
    kit.run()
    app.pipelines.wait(app.pipelines.start(PIPELINE, params={"token": "secret"}))
    kit.run()
    assert ran == [{"token": "secret"}, ("ann", "secret"), "p"]


def test_a_command_seals_the_pipeline_of_a_module(monkeypatch):
    monkeypatch.setattr(pipeline_source, "import_attribute", lambda _: PIPELINE)
    found = pipeline_source.find_pipeline("shop:nightly", Catalog(app))
    assert [SEAL in call.args for stage in found.stages for call in stage.calls] == [True, True]


@pytest.mark.parametrize("call", [report, PIPELINE], ids=["job", "pipeline"])
def test_parameters_of_schedules_are_encrypted_compared_and_checked(kit, call):
    params = {"token": "secret", "n": 1}
    assert len({app.schedule("s", "@daily", call, params=params) for _ in range(2)}) == 1
    with pytest.raises(Misuse, match="Expected `int`"):
        app.schedules.run("s", params={"n": "x"})
    app.schedules.run("s", params={"token": "secret 2"})
    kit.run()
    assert ran[0] == {"token": "secret 2", "n": 1}


def test_a_plain_parameter_is_refused(kit):
    job = Job("report", stored(report.call()), headers=run_headers(RunInfo(1, 1, params={"n": 1})))
    assert "requires encryption" in app.handle(app.jobs.enqueue("default", job)).wait().cause


def test_a_schedule_is_encrypted_again_after_edits_and_deploys(kit):
    app.schedule("s", "@daily", send.call("ann", "secret"))
    for change in (
        lambda: app.schedules.edit("s", args={"to": "bob"}),
        lambda: app.schedule("s", "@daily", send.call("ann", "secret 2")),
        lambda: app.schedules.edit("s", unset=["body"]),
    ):
        change()
        app.handle(app.schedules.run("s")).result()
    assert ran == [("bob", "secret"), ("bob", "secret 2"), ("bob", "")]


def test_without_the_application_new_arguments_are_refused_and_times_can_change(kit):
    app.schedule("s", "@daily", send.call("ann"), params={"n": 1})
    old, runnable = app.schedules.find("s").schedule, app._find("send")
    assert runnable is not None
    published = Catalog(published=[KnownFunctions(functions={"send": runnable.parameters})])
    with pytest.raises(Misuse, match="-A"):
        published.call("send", {}, {})
    assert (
        with_settings("s", old, {"cron": "@hourly", "args": old.job.args}, published).job.args
        == old.job.args
    )
    for settings in ({"args": old.job.args | {"to": "eve"}}, {"params": {"n": 2}}):
        with pytest.raises(Misuse, match="-A"):
            with_settings("s", old, settings, Catalog())
