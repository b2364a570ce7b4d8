"""A call in `flow.added` never acts on a record that may belong to another call."""

import re
from pathlib import Path

import msgspec
import pytest

from coord.workers import State
from coord.workers.flows.records import Record

APPROVAL = """
with flow.added():
    if not flow.wait('approved', bool, days={}, default=False):
        return flow.step(did, 'refunded')
flow.step(did, 'shipped')
flow.wait('go')
"""


def approve(releases):
    releases.handle.signal("approved", True)
    releases.kit.run()


def as_written_by_0_7(releases):
    client = releases.kit.client
    fields = Record.__struct_fields__.index("is_added")
    for kv in client.get(f"coord/flow/{releases.handle.id}/record/", prefix=True).kvs:
        client.put(kv.key, msgspec.msgpack.encode(msgspec.msgpack.decode(kv.value)[:fields]))


@pytest.mark.parametrize("is_old", [False, True])
def test_a_longer_marked_wait_does_not_refund_a_shipped_order(releases, is_old):
    releases.deploy(APPROVAL.format(3))
    approve(releases)
    if is_old:
        as_written_by_0_7(releases)
    releases.deploy(APPROVAL.format(5))
    releases.kit.advance(days=6)
    assert bool(releases.suspension) is is_old
    if is_old:
        releases.resolve("same")
    releases.go()
    assert (releases.state, releases.effects) == (State.DONE, ["shipped"])


@pytest.mark.parametrize("is_old", [False, True])
@pytest.mark.parametrize("rest", ["flow.wait('go')", "misspelled"])
def test_a_marked_wait_does_not_spend_the_approval_of_another(releases, is_old, rest):
    old = f"flow.wait('approved')\n{'flow.step(int); ' * is_old}{rest}"
    releases.deploy(old)
    approve(releases)
    if is_old:
        as_written_by_0_7(releases)
    releases.deploy(f"with flow.added(): flow.wait('approved'); flow.step(did, 'bonus')\n{old}")
    assert "may or may not be" in releases.suspension
    releases.resolve("new")
    assert (releases.suspension, releases.effects) == ("", [])
    approve(releases)
    assert releases.effects == ["bonus"]


def test_a_marked_step_does_not_get_the_result_of_a_later_one(releases):
    old = "flow.step(did, 'opened'); flow.step(count); flow.wait('go')"
    releases.deploy(old)
    releases.deploy(f"with flow.added(): fresh = flow.step(count)\n{old}; return fresh")
    releases.go()
    assert releases.handle.result() == 2


@pytest.mark.parametrize("is_old", [False, True])
def test_a_marked_step_with_other_arguments_does_not_run_again(releases, is_old):
    body = "with flow.added(): flow.step(did, {})\nflow.wait('go')"
    releases.deploy(body.format(5))
    if is_old:
        as_written_by_0_7(releases)
    releases.deploy(body.format(7))
    assert (bool(releases.suspension), releases.effects) == (True, [5])


@pytest.mark.parametrize("is_old", [False, True])
def test_a_step_that_is_marked_one_release_late_runs_once(releases, is_old):
    releases.deploy("flow.step(did, 'fee'); flow.step(did, 'bill'); flow.wait('go')")
    if is_old:
        as_written_by_0_7(releases)
    releases.deploy("""
        with flow.added(): flow.step(did, 'fee')
        flow.step(did, 'bill')
        with flow.added(): flow.step(did, 'mail')
        flow.wait('go')
    """)
    releases.go()
    assert (releases.state, releases.effects) == (State.DONE, ["fee", "bill", "mail"])


def test_a_deployed_mark_is_replaced_as_the_manual_says(releases):
    page = (Path(__file__).parents[3] / "docs/reference/older-forms.md").read_text()
    marked, unmarked, patched = re.findall(
        r"def subscription\(flow: Flow\).*?\n(.*?)```", page, re.DOTALL
    )
    without_fee = re.sub(r".*(flow.added|charge_fee).*\n", "", marked)
    steps = "def charge_fee(month, fee): did((month, fee))\ndef send_invoice(month): did(month)"
    for body in (without_fee, marked, unmarked, patched):
        releases.deploy(body, steps)
        releases.handle.signal("renewed")
        releases.kit.run()
        if body in (without_fee, marked):
            as_written_by_0_7(releases)
    assert releases.state is State.DONE
    assert releases.effects == [0, (0, 5), (1, 5), 1, (2, 5), 2, (3, 7), 3]


def test_a_step_does_not_run_again_because_removed_has_taken_its_record(releases):
    releases.deploy("flow.step(did, 'bill'); misspelled")
    releases.deploy("flow.removed('did'); flow.step(did, 'bill')")
    assert "may have run already" in releases.suspension
    assert releases.effects == ["bill"]


def test_a_marked_wait_does_not_shift_the_signals_of_identical_waits(releases):
    old = "first = flow.wait('approved'); flow.wait('approved')"
    releases.deploy(old)
    approve(releases)
    releases.deploy(f"with flow.added(): bonus = flow.wait('approved')\n{old}; return bonus, first")
    assert "may or may not be" in releases.suspension
    releases.resolve("new")
    for _ in range(2):
        releases.handle.signal("approved", False)
    assert releases.handle.result() == [False, True]


def test_a_marked_wait_before_an_identical_unfinished_one_continues(releases):
    releases.deploy("flow.wait('go')")
    releases.deploy("with flow.added(): flow.wait('go')\nflow.wait('go')")
    releases.go()
    releases.go()
    assert releases.state is State.DONE
