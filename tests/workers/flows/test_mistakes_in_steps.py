"""No mistake in a step undoes work; with `undo_for`, only the named errors do."""

import pytest

from coord.errors import Misuse
from coord.workers import App, NoRetry, State
from tests.workers.flows.releases import Releases

PAID = "flow.step(did, 'charged'); flow.undo(did, 'refunded')\n"
FIXED = "def ship(): did('shipped')"


def fails(statement: str) -> str:
    return f"from decimal import Decimal\ndef ship(): {statement}"


@pytest.mark.parametrize(
    "body",
    [
        "flow.step(ship)",
        "await flow.step(ship)",
        "try: flow.step(ship)\nexcept StepFailed: refuse()",
        "try: flow.step(ship)\nfinally: flow.step(len, '')",
        "if (await asyncio.gather(flow.step(ship), return_exceptions=True))[0]: refuse()",
    ],
)
@pytest.mark.parametrize("mistake", ["address", "{}['zip']"])
def test_a_mistake_in_a_step_waits_for_the_fix(releases: Releases, body: str, mistake: str) -> None:
    paid = "await " * ("await" in body) + PAID
    releases.deploy(paid + body, fails(mistake), max_attempts=2)
    releases.kit.advance(minutes=10)
    assert "Error at shop.py:7" in releases.suspension
    releases.deploy(paid + body, FIXED)
    assert (releases.state, releases.effects) == (State.DONE, ["charged", "shipped"])


def test_a_fixed_step_has_all_its_attempts(releases: Releases) -> None:
    releases.deploy(PAID + "flow.step(ship)", fails("address"), max_attempts=2)
    releases.kit.advance(seconds=10)
    releases.deploy(PAID + "flow.step(ship)", fails("did('try'); effects[2:] or open('')"))
    releases.kit.advance(seconds=10)
    assert (releases.state, releases.effects) == (State.DONE, ["charged", "try", "try"])


def test_a_single_attempt_with_a_mistake_is_begun_again_only_by_a_person(
    releases: Releases,
) -> None:
    body = PAID + "flow.options(max_attempts=1).step(ship)"
    releases.deploy(body, fails("did('sent'); address"))
    releases.resolve("again")
    releases.kit.advance(days=2)
    releases.deploy(body, FIXED)
    assert releases.effects == ["charged", "sent", "sent"]
    releases.resolve("again")
    assert (releases.state, releases.effects[3:]) == (State.DONE, ["shipped"])


@pytest.mark.parametrize(
    "body",
    [
        "try: flow.step(ship)\nexcept KeyError: flow.step(did, 'handled')",
        "try: flow.options(no_retry_for=[KeyError]).step(ship)\nexcept Exception: did('handled')",
    ],
)
def test_an_error_that_the_code_names_is_no_mistake(releases: Releases, body: str) -> None:
    releases.deploy(body, fails("{}['zip']"), max_attempts=1)
    assert (releases.state, releases.effects) == (State.DONE, ["handled"])


def test_naming_the_error_elsewhere_does_not_let_it_undo(releases: Releases) -> None:
    body = PAID + "try: {}[1]\nexcept KeyError: pass\nflow.step(ship)"
    releases.deploy(body, fails("{}['zip']"), max_attempts=1)
    assert releases.suspension
    releases.deploy(body, FIXED, max_attempts=1)
    assert releases.effects == ["charged"]  # a step with one attempt is repeated only by a person
    releases.resolve("again")
    assert (releases.handle.result(), releases.effects) == (None, ["charged", "shipped"])


@pytest.mark.parametrize(
    "failure",
    [
        "flow.step(ship)",
        "ship()",
        "try: ship()\nfinally: flow.step(did, 'released')",
        "flow.wait('go', seconds=1)",
        "flow.options(no_retry_for=[ArithmeticError]).step(ship)",
    ],
)
def test_an_error_outside_undo_for_suspends_until_it_is_cancelled(
    releases: Releases, failure: str
) -> None:
    releases.deploy(PAID + failure, fails("Decimal('')"), undo_for=[NoRetry], max_attempts=2)
    releases.kit.advance(minutes=10)
    assert ("not in `undo_for`" in releases.suspension, releases.effects) == (True, ["charged"])
    releases.handle.cancel()
    assert (releases.handle.wait().state, releases.effects[-1]) == (State.CANCELLED, "refunded")


@pytest.mark.parametrize("failure", ["flow.step(refuse)", "refuse()", "flow.step(open, '')"])
def test_an_error_in_undo_for_undoes(releases: Releases, failure: str) -> None:
    releases.deploy(PAID + failure, undo_for=[NoRetry, OSError], max_attempts=1)
    assert (releases.handle.wait().state, releases.effects) == (State.DEAD, ["charged", "refunded"])


@pytest.mark.parametrize("caught", ["StepFailed", "OSError"])
def test_an_error_outside_undo_for_can_be_caught_by_name(releases: Releases, caught: str) -> None:
    releases.deploy(
        f"""
        async def inner(): await flow.step(open, '')
        async def outer():
            try: await asyncio.gather(inner())
            except {caught}: await flow.step(did, 'handled')
        await asyncio.gather(outer())
        """,
        undo_for=[], max_attempts=1,
    )  # fmt: skip
    assert (releases.state, releases.effects) == (State.DONE, ["handled"])


def test_a_retry_keeps_a_failure_that_a_release_has_handled(releases: Releases) -> None:
    step = "def ship(): did('ship'); refuse()"
    releases.deploy("flow.step(ship)", step, undo_for=[])
    releases.deploy("try: flow.step(ship)\nexcept NoRetry: flow.wait('go')", step, undo_for=[])
    assert not any(each.is_fatal for each in releases.records.values())


def test_only_a_durable_function_takes_undo_for() -> None:
    with pytest.raises(Misuse, match="only a durable function takes undo_for"):
        App().job(name="plain", undo_for=[])(lambda: None)


@pytest.mark.parametrize("options", [{}, {"undo_for": [], "no_retry_for": [OSError]}])
def test_a_step_that_has_never_succeeded_may_get_other_arguments(
    releases: Releases, options: dict[str, object]
) -> None:
    step = "def ship(to): return did(to) if to else open('')"
    releases.deploy(PAID + "flow.step(ship, '')", step, **options)
    releases.deploy(PAID + "flow.step(ship, 'Rome')", step, **options)
    assert (releases.state, releases.effects) == (State.DONE, ["charged", "Rome"])


def test_a_step_that_has_passed_its_key_on_needs_a_decision_for_that(releases: Releases) -> None:
    step = "def pay(flow, to): return did(to) if flow.key and to else open('')"
    releases.deploy("flow.step(pay, flow, '')", step)
    releases.deploy("flow.step(pay, flow, 'Rome')", step)
    assert ("has different arguments" in releases.suspension, releases.effects) == (True, [])


def test_new_step_arguments_clear_the_earlier_programming_error(releases: Releases) -> None:
    body = PAID + "try: flow.step(ship, %r)\nexcept KeyError: raise"
    step = "def ship(to): refuse() if to else {}['zip']"
    releases.deploy(body % "", step, max_attempts=2)
    releases.kit.advance(seconds=5)
    releases.deploy(body % "Rome", step, max_attempts=2)
    assert (releases.handle.wait().state, releases.effects) == (State.DEAD, ["charged", "refunded"])


def test_an_outage_that_suspends_asks_for_no_release(releases: Releases) -> None:
    releases.deploy("flow.step(ship)", fails("raise ConnectionError"), undo_for=[], max_attempts=2)
    releases.kit.advance(seconds=5)
    assert f"now, run `coord job wake {releases.handle.id}`" in releases.suspension


CONVERT = "BAD_DATA = (KeyError, ValueError)\ndef convert(): return did({}['EUR'])"
FIXED_CONVERT = "BAD_DATA = (KeyError, ValueError)\ndef convert(): return did('converted')"


@pytest.mark.parametrize(
    "body",
    [
        "try: flow.step(convert)\nexcept BAD_DATA: print('cannot convert'); raise",
        "try: flow.step(convert)\nexcept KeyError: raise",
        "try: int('1')\nexcept BAD_DATA: pass\n"
        "await asyncio.gather(flow.step(convert), flow.sleep(hours=1), flow.step(int))",
    ],
)
def test_a_fix_resumes_a_job_whose_handler_has_only_passed_the_error_on(releases, body):
    releases.deploy(body, CONVERT)
    releases.kit.advance(days=2)
    assert "Deploy a fix, and the job continues" in releases.suspension
    assert releases.records["0/convert#1"].attempts < 20  # the replays have become rarer
    releases.deploy(body, FIXED_CONVERT)
    releases.kit.advance(hours=2)
    assert (releases.state, releases.effects) == (State.DONE, ["converted"])


@pytest.mark.parametrize(
    "body",
    [
        "try: flow.step(convert)\nexcept BAD_DATA: flow.step(did, 'refunded'); raise",
        "try: flow.step(convert)\nexcept BAD_DATA as error: kept = error\n"
        "flow.step(did, 'refunded'); raise kept",
    ],
)
def test_a_fix_does_not_resume_a_job_whose_handler_has_acted(releases, body):
    releases.deploy(body, CONVERT)
    releases.kit.advance(hours=1)
    releases.deploy(body, FIXED_CONVERT)
    assert "coord job retry" in releases.suspension
    assert releases.effects == ["refunded"]


def test_an_unrelated_clause_does_not_let_a_task_swallow_a_bug(releases):
    task = "\nasync def branch(flow):\n  try: await flow.step(convert)\n  except Exception: pass"
    body = "try: int('1')\nexcept BAD_DATA: pass\nawait asyncio.gather(branch(flow))"
    releases.deploy(body, CONVERT + task)
    releases.kit.advance(minutes=10)
    assert "KeyError" in releases.suspension
