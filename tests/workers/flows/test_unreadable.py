"""What cannot be read or kept suspends the function, and nothing is dropped."""

import sys
from pathlib import Path

import pytest

from coord.workers import JournalNotEditable, State
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import RECORDS, FlowKeys
from tests.workers.flows.releases import Releases


@pytest.mark.parametrize(
    "wait",
    [
        "flow.wait('go', {}, days=1)",
        "await flow.wait('go', {}, days=1)",
        "flow.first(a=flow.on_signal('go', {})).value",
    ],
)
def test_a_signal_waits_for_a_release_that_reads_it(releases: Releases, wait: str) -> None:
    releases.deploy(f"return {wait.format('int')}")
    releases.handle.signal("go", "yes", by="bob")
    releases.kit.advance(days=2)
    assert "Expected `int`, got `str`. It was sent by bob" in releases.suspension
    releases.deploy(f"return {wait.format('str')}")
    assert releases.handle.result() == "yes"


def test_only_a_person_drops_a_signal_and_only_that_one(releases: Releases) -> None:
    releases.deploy("return flow.wait('go', int)")
    for value in ("one", "two", 3):
        releases.handle.signal("go", value)
    releases.kit.run()
    with pytest.raises(JournalNotEditable, match="'new' does not resolve"):
        releases.resolve("new")
    releases.resolve("drop")
    assert releases.app.flows.view(releases.handle.id).signals == {"go": 2}
    assert "dropped a signal" in releases.records["0/@wait.go#1"].note
    releases.resolve("drop")
    assert releases.handle.result() == 3


def test_a_damaged_signal_suspends(releases: Releases) -> None:
    releases.deploy("return flow.wait('go')")
    keys = FlowKeys(Places(), releases.handle.id)
    releases.kit.client.put(keys.signals_named("go") + b"01", b"\xc1")
    releases.kit.run()
    assert "it is damaged" in releases.suspension


def test_an_unreadable_record_suspends(releases: Releases) -> None:
    releases.deploy("flow.step(count); flow.wait('go')")
    key = FlowKeys(Places(), releases.handle.id).prefix + f"{RECORDS}0/count#1".encode()
    (kv,) = releases.kit.client.get(key).kvs
    releases.kit.client.put(key, b"\xc1")
    releases.go()
    assert "0/count#1" in releases.suspension
    releases.kit.client.put(key, kv.value)
    releases.kit.advance(minutes=2)
    assert (releases.state, releases.effects) == (State.DONE, [0])


@pytest.mark.parametrize(
    "body",
    [
        "flow.set_state('chat', {})",
        "loop = flow.loop('ab')\nfor _ in loop: loop.state = {}",
        "flow.repeat(lambda flow, state: Done() if state else {}, '')",
    ],
)
@pytest.mark.parametrize("state", ["object()", "'x' * 2_000_000"])
def test_a_state_that_cannot_be_kept_suspends(releases: Releases, body: str, state: str) -> None:
    releases.deploy(body.format(state), max_attempts=1)
    assert releases.suspension.startswith("Unkeepable")
    releases.deploy(body.format("'short'"))
    assert releases.state is State.DONE


@pytest.mark.parametrize(
    "body",
    [
        "payment = flow.step(charge); flow.wait('go'); return payment.id",
        "return flow.repeat(bill, None)",
    ],
)
def test_the_class_of_a_result_may_be_imported_within_a_step(
    releases: Releases, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, body: str
) -> None:
    (tmp_path / "late_models.py").write_text(
        "import dataclasses\nPayment = dataclasses.make_dataclass('Payment', ['id'])\n"
        "Payment.__module__ = __name__"
    )
    (tmp_path / "late_bank.py").write_text(
        "def pay():\n  from late_models import Payment\n  return Payment(7)"
    )
    monkeypatch.syspath_prepend(tmp_path)
    steps = """
        def charge():
            from late_bank import pay
            return pay()
        def bill(flow, paid):
            return Done(flow.wait('go') or paid.id) if paid else flow.step(charge)
    """
    releases.deploy(body, steps)
    del sys.modules["late_bank"], sys.modules["late_models"]  # as in a new process
    releases.go()
    del sys.modules["late_bank"], sys.modules["late_models"]
    assert (releases.state, releases.handle.result()) == (State.DONE, 7)
