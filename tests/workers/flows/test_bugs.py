"""A bug suspends a function and keeps its work; only a decision undoes it."""

import pytest

from coord.workers import State
from tests.workers.flows.releases import Releases

PAID = "flow.step(did, 'charged'); flow.undo(did, 'refunded')\n"


@pytest.mark.parametrize(
    ("bug", "kind"),
    [
        ("flow.step(shipp)", "NameError"),
        ("flow.stepp", "AttributeError"),
        ("import shipping_v2", "ModuleNotFoundError"),
        ("{}['hotel']", "KeyError"),
        ("flow.step(count, 'one too many')", "TypeError"),
        ("flow.step(lambda: 1)", "Misuse"),
        ("a, b = 'abc'", "ValueError"),
        ("raise OSError", "OSError"),
        ("try: shipp\nexcept Exception: flow.step(did, 'sorry')", "NameError"),
        ("try: shipp\nfinally: flow.step(did, 'released')", "NameError"),
    ],
)
def test_a_bug_waits_for_the_fixed_release(releases: Releases, bug: str, kind: str) -> None:
    releases.deploy(PAID + bug, max_attempts=1, suspend_for=[OSError])
    releases.kit.advance(seconds=5)
    assert releases.suspension.startswith(f"{kind} at shop.py:9")
    releases.deploy(PAID + "flow.step(count)")
    assert (releases.state, releases.effects) == (State.DONE, ["charged", 1])


def test_a_suspended_function_is_tried_again_by_itself(releases: Releases) -> None:
    releases.deploy("return effects[0]")
    releases.effects.append("fixed")
    releases.kit.advance(minutes=1)
    assert releases.handle.result() == "fixed"


@pytest.mark.parametrize(
    "decision",
    ["raise KeyError(7)", "raise ValueError", "raise NoRetry", "flow.step(open, '')", "1 / 0"],
)
def test_a_decision_undoes(releases: Releases, decision: str) -> None:
    releases.deploy(
        PAID + decision, max_attempts=1, no_retry_for=[ZeroDivisionError], undo_for=[Exception]
    )
    assert (releases.state, releases.effects) == (State.DEAD, ["charged", "refunded"])


def test_an_exception_that_is_caught_by_name_is_no_bug(releases: Releases) -> None:
    releases.deploy("try: {}[1]\nexcept LookupError: flow.step(did, 'default')")
    assert (releases.state, releases.effects) == (State.DONE, ["default"])


def test_a_bug_in_a_task_starts_no_cleanup_of_the_others(releases: Releases) -> None:
    releases.deploy("""
        async def rent():
            try: await flow.sleep(days=1)
            finally: await flow.step(did, 'returned')
        async def faulty(): await flow.wait('go'); shipp
        async with asyncio.TaskGroup() as group:
            group.create_task(rent()); group.create_task(faulty())
    """)
    releases.go()
    assert (releases.suspension[:9], releases.effects) == ("NameError", [])


def test_a_suspended_function_can_be_cancelled(releases: Releases) -> None:
    releases.deploy(PAID + "None + 1")
    releases.handle.cancel()
    assert releases.handle.wait().state is State.CANCELLED
    assert releases.effects == ["charged", "refunded"]


@pytest.mark.parametrize("mistake", ["{}['hotel']", "raise NoRetry"])
def test_a_planned_undo_is_never_forgotten(releases: Releases, mistake: str) -> None:
    trip = "flow.undo(did, 'flight')\n{}\nflow.undo(did, 'hotel'); flow.wait('go')"
    releases.deploy(trip.format(""), max_attempts=1)
    releases.deploy(trip.format(mistake))
    releases.handle.cancel()
    releases.kit.run()
    assert (bool(releases.suspension), releases.effects) == (True, [])
    releases.deploy(trip.format(""))
    assert (releases.state, releases.effects) == (State.CANCELLED, ["hotel", "flight"])


@pytest.mark.parametrize("wait", ["", "await "])
@pytest.mark.parametrize(
    ("added", "effects"),
    [
        ("flow.step(did, 'receipt')", ["receipt", "released"]),
        ("flow.sleep(days=9)", []),
        ("flow.wait('approved')", []),
    ],
)
def test_a_job_is_undone_if_it_is_cancelled_after_a_call_was_added(
    releases: Releases, wait: str, added: str, effects: list[str]
) -> None:
    order = (
        "flow.undo(did, 'refunded')\n{}\n"
        f"try: {wait}flow.wait('go')\nexcept Cancelled: {wait}flow.step(did, 'released'); raise"
    )
    releases.deploy(order.format(""))
    releases.handle.cancel()
    releases.deploy(order.format(f"{wait}{added}"))
    releases.resolve("new")
    assert (releases.state, releases.effects) == (State.CANCELLED, [*effects, "refunded"])


def test_a_cancellation_waits_for_an_added_wait_before_recorded_work(releases: Releases) -> None:
    order = "{}\nflow.undo(did, 'refunded'); flow.wait('go')"
    releases.deploy(order.format(""))
    releases.handle.cancel()
    releases.deploy(order.format("flow.sleep(hours=1)"))
    releases.resolve("new")
    assert (releases.suspension, releases.effects) == ("", [])
    releases.kit.advance(hours=1)
    assert (releases.state, releases.effects) == (State.CANCELLED, ["refunded"])


def test_an_undo_that_a_release_has_removed_is_confirmed_by_hand(releases: Releases) -> None:
    body = "flow.undo(did, 'flight'); {}flow.step(refuse)"
    releases.deploy(body.format("flow.undo(count); "), "def count(): raise OSError")
    releases.deploy(body.format(""))
    assert f"coord job answer {releases.handle.id} '@undo.count#1' null" in releases.suspension
    releases.app.flows.answer(releases.handle.id, "@undo.count#1", None)
    assert (releases.handle.wait().state, releases.effects) == (State.DEAD, ["flight"])


def test_a_step_knows_its_own_attempt(releases: Releases) -> None:
    step = "def flaky(flow): did((flow.attempt, flow.is_last_attempt)); raise OSError"
    releases.deploy("flow.options(max_attempts=2).step(flaky, flow)", step)
    releases.kit.advance(minutes=1)
    assert releases.effects == [(1, False), (2, True)]


@pytest.mark.parametrize(
    "bug",
    [
        "flow.step(count)",
        "flow.options(key='k').step(\n    count,\n)",
        "flow.sleep(days=1)",
        "flow.fan_out([], concurrency=1)",
        "approved = flow.wait('go')\nif not approved: return",
    ],
)
def test_a_forgotten_await_suspends(releases: Releases, bug: str) -> None:
    releases.deploy(bug + "\nawait flow.step(did, 'shipped')")
    assert "`await` is missing" in releases.suspension
    assert releases.effects == []


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_prepared_call_may_stay_unused(releases: Releases) -> None:
    releases.deploy("""
        import inspect
        for call in [flow.step(did, 1), flow.step(did, 2)]:
            if inspect.iscoroutine(call) and await call:
                break
    """)
    assert (releases.state, releases.effects) == (State.DONE, [1])


def test_a_job_that_is_called_as_a_step_with_wrong_arguments_suspends(releases: Releases) -> None:
    releases.deploy(PAID + "flow.step(ship, 1)", "@app.job\ndef ship(flow: Flow, order): ...")
    assert releases.suspension.startswith("TypeError")


def test_a_field_that_an_error_has_lost_is_explained(releases: Releases) -> None:
    step = "def get(): error = OSError(); error.response = object(); raise error"
    body = "try: flow.step(get)\nexcept OSError as error: error.response"
    releases.deploy(body, step, max_attempts=1)
    assert "OSError has no attribute 'response'. Only fields" in releases.suspension


def test_undos_that_share_a_changed_argument_wait_for_a_copy(releases: Releases) -> None:
    body = "item = [0]\nfor item[0] in 'ab': flow.undo(did, {})\nflow.step(refuse)"
    releases.deploy(body.format("item"))
    assert "Pass a copy" in releases.suspension
    releases.deploy(body.format("list(item)"))
    assert (releases.state, releases.effects) == (State.DEAD, [["b"], ["a"]])


def test_an_undo_that_is_not_strict_sees_a_list_that_is_filled_later(releases: Releases) -> None:
    releases.deploy("ids = []; flow.options(strict=False).undo(did, ids); ids.append(1); refuse()")
    assert releases.effects == [[1]]
