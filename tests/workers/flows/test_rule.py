"""Until a replay has reached the end of its journal, it neither starts work nor returns."""

import pytest

from coord.workers import State
from tests.workers.flows.releases import Releases

WAIT = "\nflow.wait('go')"
STEPS = """
def charge(cents, currency='EUR'): return did(f'charge {cents}')
def other(cents): return did(f'other {cents}')
@app.job
def invoice(cents): return did(f'invoice {cents}')
"""


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("flow.step(charge, 5)", "flow.step(other, 5)"),
        ("flow.step(charge, 5)", "flow.step(charge, 5); flow.step(other, 1)"),
        ("flow.step(charge, 5)", "pass"),
        ("flow.step(charge, 5)", "return"),
        ("flow.step(charge, 5)", "flow.step(charge, 5); return"),
        ("flow.undo(other, 5); flow.step(charge, 5)", "flow.undo(other, 5); raise NoRetry"),
        ("flow.step(invoice, 5)", "invoice.enqueue(5)"),
        ("invoice.enqueue(5)", "flow.step(invoice, 5)"),
        (
            "x = 1\ndef pay(): return did(x)\nflow.step(pay)",
            "x = 2\ndef pay(): return did(x)\nflow.step(pay)",
        ),
    ],
    ids=[
        "replaced", "added", "removed", "returns first", "skips the wait", "fails first",
        "to a child", "to a step", "reads another value",
    ],
)  # fmt: skip
def test_code_that_diverges_from_the_journal_suspends_without_effects(
    releases: Releases, old: str, new: str
) -> None:
    releases.deploy(old + WAIT, STEPS)
    before = list(releases.effects)
    releases.deploy(new + WAIT, STEPS)
    assert releases.suspension
    releases.deploy(old + WAIT, STEPS)
    releases.go()
    assert (releases.state, releases.effects) == (State.DONE, before)


@pytest.mark.parametrize(
    ("new", "effects"),
    [
        ("flow.step(charge, cents=5)", []),
        ("flow.step(charge, 5, 'EUR')", []),
        ("price = 5\nflow.step(\n    charge,\n    price,\n)", []),
        ("flow.removed('charge')", []),
    ],
)
def test_harmless_and_marked_edits_continue(
    releases: Releases, new: str, effects: list[str]
) -> None:
    releases.deploy(f"flow.step(charge, 5){WAIT}", STEPS)
    releases.deploy(new + WAIT, STEPS)
    releases.go()
    assert (releases.state, releases.effects) == (State.DONE, ["charge 5", *effects])


def test_a_denied_refund_is_not_paid_when_the_limit_for_approvals_rises(releases: Releases) -> None:
    body = "if 500 > LIMIT and not flow.wait('go', bool): return\nflow.step(did, 'paid')"
    releases.deploy(body, "LIMIT = 100")
    releases.deploy(body, "LIMIT = 1000")
    releases.handle.signal("go", False)
    releases.kit.run()
    assert "@wait.go" in releases.suspension
    releases.deploy(body, "LIMIT = 100")
    assert (releases.state, releases.effects) == (State.DONE, [])


def test_a_step_does_not_run_again_because_removed_has_taken_its_record(releases):
    releases.deploy("flow.step(did, 'bill'); misspelled")
    releases.deploy("flow.removed('did'); flow.step(did, 'bill')")
    assert "may have run already" in releases.suspension
    assert releases.effects == ["bill"]


def test_a_result_that_cannot_be_kept_neither_undoes_nor_repeats(releases: Releases) -> None:
    step = "def book(): did('book'); return object()"
    releases.deploy("flow.undo(did, 'undo'); return flow.step(book)", step)
    assert "cannot be kept" in releases.suspension
    releases.kit.advance(days=2)
    releases.app.flows.answer(releases.handle.id, "book", "seat 4")
    assert (releases.handle.result(), releases.effects) == ("seat 4", ["book"])


TIMES_OUT = """
try:
    async with asyncio.timeout(3600):
        await {}
except TimeoutError:
    await flow.step(did, 'late')
await flow.wait('go')
"""


@pytest.mark.parametrize("call", ["flow.wait('packed')", "flow.step(did, 'packed')"])
@pytest.mark.parametrize("way_out", ["new", "rollback"])
def test_another_call_in_a_timeout_that_has_fired_is_suspended(releases, call, way_out):
    releases.deploy(old := TIMES_OUT.format("flow.wait('paid')"))
    releases.kit.advance(hours=2)
    releases.deploy(TIMES_OUT.format(call))
    assert "comes before the recorded @wait.paid" in releases.suspension
    if way_out == "rollback":
        releases.deploy(old)
    else:
        releases.resolve(way_out)
        if "step" in call:  # it cannot be the same call, so the removal is a second decision
            assert "has skipped the recorded @wait.paid" in releases.suspension
            releases.resolve(way_out)
    assert not releases.suspension
    releases.go()
    assert (releases.state, releases.effects) == (State.DONE, ["late"])


@pytest.mark.parametrize(("choice", "effects"), [("same", []), ("new", ["charge 6"])])
def test_a_decision_does_not_apply_to_a_later_release(
    releases: Releases, choice: str, effects: list[str]
) -> None:
    for cents in (5, 6):
        releases.deploy(f"flow.step(charge, {cents}){WAIT}", STEPS)
    releases.resolve(choice)
    assert not releases.suspension
    releases.deploy(f"flow.step(charge, 7){WAIT}", STEPS)
    assert "has different arguments" in releases.suspension
    assert releases.effects == ["charge 5", *effects]
