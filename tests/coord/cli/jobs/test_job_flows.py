"""A person finds out why a durable function is stuck, and lets it go on."""

import asyncio
import base64
import json
from collections.abc import Iterator
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import click
import pytest

from coord.cli.jobs.parts import confirmation
from coord.workers import App, Encryption, Flow, JobStore, Kit, NoRetry, State, Unique
from coord.workers.actions.jobs import JobAction, plan_for_ids
from coord.workers.doctor.flow_findings import find_flow_findings, flow_findings
from coord.workers.formatting.job_rows import job_row


class Shop:
    """An order whose shipping is broken, in a kit whose store the commands use."""

    def __init__(self) -> None:
        self.app, self.effects = App(), list[str]()

        def charge() -> dict[str, str]:
            self.effects.append("charge")
            return {"id": "pay_8"}

        def ship() -> str:
            raise ConnectionError("no carrier")

        @self.app.job(max_attempts=1)
        def fulfil(flow: Flow) -> str:
            flow.step(charge)
            return flow.step(ship) if flow.wait("packed", bool) else "refunded"

        @self.app.job(total_limit=timedelta(hours=1))
        def rent(flow: Flow, is_paid: bool) -> None:
            if is_paid:
                flow.undo(self.effects.append, "refund")
            flow.wait("returned")

        self.fulfil, self.rent = fulfil, rent


@pytest.fixture
def shop() -> Shop:
    return Shop()


@pytest.fixture
def kit(shop: Shop, coord_command: Any) -> Iterator[Kit]:
    with Kit(shop.app) as entered:
        coord_command.cluster = entered._world.cluster
        yield entered


def test_show_names_the_commands_that_help(shop: Shop, kit: Kit, coord_command: Any) -> None:
    def told() -> list[str]:
        return [each.text for each in flow_findings(shop.app.flows.view(job), kit.now_unix_ms)]

    handle = shop.fulfil.enqueue()
    job = handle.id
    kit.advance(days=2)
    shown = coord_command("job", "show", job).stdout
    assert '{"id": "pay_8"}' in shown
    assert f"waits for signal 'packed': coord job signal {job} packed VALUE" in shown
    assert "9999" not in shown
    assert "@flow" not in shown
    assert "for a signal, without a time limit: @wait.packed#1" in told()[0]
    assert "waits for packed" in coord_command("job", "list", "--version", "1").stdout
    assert coord_command("job", "list", "--version", "2").stdout == ""

    coord_command("job", "signal", job, "packed", "true", "--by", "ann")
    kit.run()
    shown = coord_command("job", "show", job).stdout
    assert "true; by ann" in shown
    assert "ConnectionError: no carrier" in shown
    assert f"coord job answer {job} 'ship#1' VALUE" in shown
    assert told()[0].startswith("fulfil has stopped at ship#1 at test_job_flows.py:")
    stopped = next(flow_findings(shop.app.flows.view(job), kit.now_unix_ms))
    assert stopped.without_user_data().text.startswith("fulfil has stopped at test_job_flows.py:")

    assert coord_command("job", "answer", job, "ship", "DHL 5", "--by", "bob").exit_code == 0
    assert (handle.result(), shop.effects) == ("DHL 5", ["charge"])
    rows = json.loads(coord_command("job", "show", job, "-w", "json").stdout)["journal"]["rows"]
    assert {(row["name"], row["by"]) for row in rows} >= {("answer ship#1", "bob")}


def test_skipped_undos_are_named_until_they_have_run(
    shop: Shop, kit: Kit, coord_command: Any
) -> None:
    paid, free, finished = (shop.rent.enqueue(is_paid) for is_paid in (True, False, True))
    finished.signal("returned")
    kit.run()
    warning = f"warning: this skips the planned undos of {paid.id}. "
    assert warning in coord_command("queue", "purge", "default").stderr
    assert "undos" not in coord_command("queue", "purge", "default", "--state=dead").stderr
    assert "cancel it to run its undos" in coord_command("job", "retry", "--undo", paid.id).stderr

    kit.advance(hours=2)
    assert warning in coord_command("queue", "purge", "default", "--state=dead").stderr
    assert warning in coord_command("job", "delete", paid.id, free.id).stderr
    advice = f"`coord job retry --undo {paid.id}` runs the undos"
    assert f"has not run 1 of its undos; {advice}" in coord_command("job", "show", paid.id).stdout
    (finding,) = asyncio.run(find_flow_findings(JobStore(coord_command.cluster.client())))
    assert (finding.about, finding.text) == (
        f"job {paid.id}",
        "rent is dead, and has not run 1 of its undos",
    )

    assert coord_command("job", "retry", "--undo", paid.id).exit_code == 0
    assert (paid.wait().state, shop.effects) == (State.CANCELLED, ["refund"])
    assert "undos" not in coord_command("queue", "purge", "default", "--state=dead").stderr


def declare_refunded_order(shop: Shop, refused: set[int]) -> Any:
    """Declare an order that always fails, and whose refund fails too while it is in `refused`."""

    def refund(number: int) -> None:
        if number in refused:
            raise NoRetry("the bank refuses")
        shop.effects.append(f"refund {number}")

    @shop.app.job
    def order(flow: Flow, number: int) -> None:
        flow.step(shop.effects.append, f"charge {number}")
        flow.undo(refund, number)
        raise NoRetry("no such address")

    return order


@pytest.mark.parametrize("option", [[], ["--undo"]])
def test_a_failed_undo_is_named_until_it_has_succeeded(
    shop: Shop, coord_command: Any, option: list[str]
) -> None:
    def find_reported() -> list[str]:
        findings = asyncio.run(find_flow_findings(JobStore(coord_command.cluster.client())))
        return [finding.about for finding in findings]

    refused = {2}
    order = declare_refunded_order(shop, refused)
    with Kit(shop.app) as kit:
        coord_command.cluster = kit._world.cluster
        refunded, unpaid = order.enqueue(1), order.enqueue(2)
        assert (refunded.wait().state, unpaid.wait().state) == (State.DEAD, State.DEAD)
        assert find_reported() == [f"job {unpaid.id}"]
        assert "not all of its planned undos have succeeded" in unpaid.wait().log
        assert "has not completed 1 of its undos" in coord_command("job", "show", unpaid.id).stdout
        warning = f"warning: this skips the planned undos of {unpaid.id}. "
        assert warning in coord_command("job", "delete", refunded.id, unpaid.id).stderr

        refused.clear()
        shop.effects.clear()
        assert coord_command("job", "retry", *option, unpaid.id).exit_code == 0
        unpaid.wait()
        assert (shop.effects, find_reported()) == (["refund 2"], [])


def test_the_plan_of_a_retry_says_which_jobs_repeat_their_steps(shop: Shop) -> None:
    def plan_retry(*handles: Any) -> str:
        job_space = JobStore(kit._world.cluster.client()).job_space
        ids = [handle.id for handle in handles]
        return " ".join(asyncio.run(plan_for_ids(job_space, JobAction("retry"), ids)).lines)

    order = declare_refunded_order(shop, refused={2})
    with Kit(shop.app) as kit:
        refunded, unpaid = order.enqueue(1), order.enqueue(2)
        assert (refunded.wait().state, unpaid.wait().state) == (State.DEAD, State.DEAD)
        restart = "The work of 1 job was undone. Such a job starts from the beginning"
        assert restart in plan_retry(refunded)
        assert "not repeated" not in plan_retry(refunded)
        assert "undone" not in plan_retry(unpaid)
        assert "Finished steps of durable functions are not repeated" in plan_retry(unpaid)
        assert restart in plan_retry(refunded, unpaid)
        assert "of other durable functions are not repeated" in plan_retry(refunded, unpaid)


@pytest.mark.parametrize("command", [("job", "retry"), ("queue", "replay", "default")])
def test_a_person_is_asked_before_a_retry_repeats_undone_work(
    shop: Shop, coord_command: Any, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    def decline(*args: Any, **options: Any) -> None:
        raise click.Abort

    def retry(*options: str) -> tuple[bool, list[str]]:
        shop.effects.clear()
        said = coord_command(*command, handle.id, *options).stderr
        assert handle.wait().state is State.DEAD
        assert "was undone; if you retry" in coord_command("job", "show", handle.id).stdout
        return "was undone, so it starts from the beginning" in said, shop.effects

    refused = {1}
    order = declare_refunded_order(shop, refused)
    with Kit(shop.app) as kit:
        coord_command.cluster = kit._world.cluster
        handle = order.enqueue(1)
        assert handle.wait().state is State.DEAD
        assert "was undone" not in coord_command("job", "show", handle.id).stdout
        refused.clear()
        with monkeypatch.context() as patch:
            terminal = SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True))
            patch.setattr(confirmation, "sys", terminal)
            patch.setattr("coord.cli.confirmation.sys", terminal)
            patch.setattr(click, "confirm", decline)
            assert retry() == (False, ["refund 1"])
            assert retry() == (True, [])
            assert retry("--yes") == (True, ["charge 1", "refund 1"])
        assert retry() == (True, ["charge 1", "refund 1"])  # in a script


@pytest.mark.parametrize("is_by_error", [False, True])
def test_a_bulk_retry_without_a_question_names_the_jobs_that_start_again(
    shop: Shop, coord_command: Any, is_by_error: bool
) -> None:
    order = declare_refunded_order(shop, refused={2})
    with Kit(shop.app) as kit:
        coord_command.cluster = kit._world.cluster
        refunded, unpaid = order.enqueue(1), order.enqueue(2)
        assert (refunded.wait().state, unpaid.wait().state) == (State.DEAD, State.DEAD)
        commands = [("queue", "replay", "default", "--all")]
        if is_by_error:
            groups = json.loads(coord_command("errors", "-w", "json").stdout)
            commands = [("errors", "--retry", group["id"]) for group in groups]
        said = "".join(coord_command(*command, "--yes").stderr for command in commands)
        assert f"Job {refunded.id} was undone, so it starts from the beginning" in said
        assert unpaid.id not in said
        assert (refunded.wait().state, unpaid.wait().state) == (State.DEAD, State.DEAD)


def test_no_maximum_is_shown_for_a_job_that_is_retried_for_hours(
    shop: Shop, kit: Kit, coord_command: Any
) -> None:
    limited, plain = shop.fulfil.enqueue(), shop.rent.enqueue(False)
    assert "attempt   0 of 1\n" in coord_command("job", "show", limited.id).stdout
    assert "attempt   0\n" in coord_command("job", "show", plain.id).stdout
    assert [job_row(job.status())["attempts_max"] for job in (limited, plain)] == [1, None]


def test_a_purge_without_a_question_warns_of_undos_too(
    shop: Shop, kit: Kit, coord_command: Any
) -> None:
    handle = shop.rent.enqueue(True)
    kit.run()
    assert handle.id in coord_command("queue", "purge", "default", "--yes").stderr
    assert ("were not run" in handle.wait().log, shop.effects) == (True, [])


def test_redo_asks_first(shop: Shop, kit: Kit, coord_command: Any) -> None:
    handle = shop.fulfil.enqueue()
    kit.run()
    redo = ("job", "redo", handle.id, "--from", "charge")
    assert "this would discard 2 records" in coord_command(*redo).stderr
    assert (
        coord_command(*redo, "--yes").stdout == f"{handle.id} continues; 2 records were discarded\n"
    )
    kit.run()
    assert shop.effects == ["charge", "charge"]
    assert coord_command("job", "wake", handle.id).stdout == f"{handle.id} ready\n"
    coord_command("job", "cancel", handle.id, "--now")
    assert handle.status().state is State.CANCELLED


def test_the_history_of_a_finished_job(shop: Shop, kit: Kit, coord_command: Any) -> None:
    def note(number: int) -> str:
        return f"{number:070}"

    @shop.app.job
    def long(flow: Flow) -> None:
        for number in range(101):
            flow.step(note, number)

    job = long.enqueue().id
    coord_command("job", "signal", job, "comment")
    kit.run()
    shown = coord_command("job", "show", job).stdout
    assert f"the first 1 records are not shown; see coord job history {job}" in shown
    assert "has ended with unread 'comment' signals: 1" in shown
    assert f'(number=0) -> "{0:070}"' in coord_command("job", "history", job).stdout
    assert len(json.loads(coord_command("job", "history", job, "-w", "json").stdout)) == 101
    assert (
        "2 records were discarded"
        in coord_command("job", "redo", job, "--from", "note#100", "--yes").stdout
    )


def test_a_chat_by_its_business_key(shop: Shop, kit: Kit, coord_command: Any) -> None:
    @shop.app.job
    def chat(flow: Flow, user: str) -> None:
        while (said := flow.first(say=flow.on_signal("say"), bye=flow.on_signal("bye"))).value:
            flow.step(flow.emit, said.value)
            flow.set_state("last", said.value)

    def run(line: str) -> Any:
        return coord_command("job", *line.split())

    assert "no job chat has the unique key 'ann'" in run("find chat ann").stderr
    submit = "submit chat user=ann --unique {user} --signal say=hi --idempotency-key 1"
    (job,) = {run(line).stdout.strip() for line in (submit, submit, "find chat ann")}
    for _ in range(2):
        run(f"signal {job} say 5 --idempotency-key 2")
    kit.run()
    assert f"coord job signal {job} bye|say VALUE" in run(f"show {job}").stdout
    assert run(f"state {job}").stdout == '{"last": 5}\n'
    assert run(f"state {job} last --until 5").stdout == "5\n"
    assert "available states: last" in run(f"state {job} lost").stderr
    assert run(f"state {job} last --until 6 --max-wait 0.01").exit_code == 1
    run(f"signal {job} bye")
    kit.run()
    assert run(f"stream {job}").stdout == "hi5\n"
    assert json.loads(run(f"stream {job} --offset 1 -w json").stdout)["value"] == 5


def test_a_suspended_job_is_shown_and_resolved(coord_command: Any) -> None:
    app, release = App(), [-1]

    @app.job
    def order(flow: Flow) -> int:
        cents = flow.step(abs, release[0])
        flow.wait("go")
        return cents

    with Kit(app, check_flows=False) as kit:
        coord_command.cluster = kit._world.cluster
        handle = order.enqueue()
        kit.run()
        release[0] = -2
        handle.signal("go")
        kit.run()
        assert "is suspended: " in coord_command("job", "show", handle.id).stdout
        assert "suspended at test_job_flows.py:" in coord_command("job", "list").stdout
        assert json.loads(coord_command("job", "list", "-w", "json").stdout)[0]["is_suspended"]
        said = coord_command("doctor").stdout
        assert f"order is suspended; see coord job show {handle.id}" in said
        assert said.count("suspended") == 1
        calls = {each.name: each.arguments for each in app.flows.history(handle.id)}
        assert (calls["abs#1"], calls["@suspended"]) == ({"1": -1}, {"1": -2})
        assert "ready" in coord_command("job", "retry", handle.id).stdout
        assert coord_command("job", "resolve", handle.id, "same").exit_code == 0
        assert handle.result() == 1


@pytest.mark.parametrize("command", ["signal", "answer"])
def test_an_encrypted_job_gets_plaintext_only_on_request(coord_command: Any, command: str) -> None:
    app = App(codecs=[Encryption({1: base64.b64encode(bytes(range(32))).decode()}, required=False)])

    @app.job
    def order(flow: Flow, customer: str) -> str:
        return flow.wait("iban", str)

    with Kit(app) as kit:
        coord_command.cluster = kit._world.cluster
        handle = order.enqueue("ann")
        kit.run()
        assert "with -A" in coord_command("job", command, handle.id, "iban", "DE00").stderr
        coord_command("job", command, handle.id, "iban", "DE11", "--plaintext")
        assert handle.result() == "DE11"


@pytest.mark.parametrize(
    ("required", "line"),
    [
        (False, "submit order customer=bob --signal iban=DE00"),
        (False, "signal default:500000000000000990000 iban DE00"),  # as for a job one may not read
        (True, "signal {job} iban"),
    ],
)
def test_published_functions_tell_that_a_signal_needs_the_key(
    coord_command: Any, required: bool, line: str
) -> None:
    key = base64.b64encode(bytes(range(32))).decode()
    app = App(codecs=[Encryption({1: key}, required=required)])

    @app.job(unique=Unique())
    def order(flow: Flow, customer: str) -> None:
        flow.wait("iban")

    with Kit(app) as kit:
        coord_command.cluster = kit._world.cluster
        handle = order.enqueue("ann")
        kit.run()
        refusal = coord_command("job", *line.format(job=handle.id).split()).stderr
        assert ("requires encryption" if required else "this value would not be") in refusal
        assert len(kit.jobs()) == 1


def test_a_misspelt_signal_and_a_rounded_value_are_reported(shop, kit, coord_command):
    job = shop.fulfil.enqueue().id
    kit.advance(minutes=1)
    warnings = coord_command("job", "signal", job, "paked", "1.000000000000000001").stderr
    assert "waits for 'packed'; the signal 'paked' is kept" in warnings
    assert "is rounded to 1.0" in warnings
    sent = coord_command("job", "signal", job, "packed", "true", "-w", "json")
    assert (json.loads(sent.stdout)["awaited"], sent.stderr) == (True, "")
