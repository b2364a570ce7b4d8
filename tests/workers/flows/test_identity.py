"""A call never gets the record of another: it finds its own, is new, or suspends the job."""

from typing import Any

import pytest

from coord.workers import Kit, State
from tests.workers.flows.both import Shop, do
from tests.workers.flows.releases import Releases

WAIT = "; flow.wait('go')"


AGENCIES = """
class Agency:
    def book(self, who): return did(type(self).__name__)
class Flights(Agency): pass
class Cars(Agency): pass
class Hotels(Agency): pass
"""


def test_functions_of_one_name_have_their_own_records(releases: Releases) -> None:
    flight, car, hotel = (f"flow.step({x}().book, 'ann')" for x in ("Flights", "Cars", "Hotels"))
    releases.deploy(f"{flight}, {hotel}{WAIT}", AGENCIES)
    releases.deploy(f"all = {flight}, {car}, {hotel}{WAIT}; return all", AGENCIES)
    releases.resolve("new")
    releases.go()
    assert releases.handle.result() == ["Flights", "Cars", "Hotels"]
    assert releases.effects == ["Flights", "Hotels", "Cars"]


@pytest.mark.parametrize(
    "call",
    ["step(did, x)", "step(functools.partial(did, x))", "options(key='k').step(lambda: did(x))"],
)
def test_calls_in_another_order_find_their_records(releases: Releases, call: str) -> None:
    for order in ("abc", "cab"):
        releases.deploy(f"all = [flow.{call} for x in '{order}']{WAIT}; return all")
    releases.go()
    assert (releases.handle.result(), releases.effects) == (list("cab"), list("abc"))


def test_a_set_from_a_step_has_one_order_in_every_process(releases: Releases) -> None:
    payees = "def payees() -> dict[str, set[str]]: return {'all': set('abcdefghij')}"
    releases.deploy("for who in flow.step(payees)['all']: flow.step(did, who)", payees)
    assert releases.effects == list("abcdefghij")


def test_a_set_from_a_step_can_be_passed_on_and_returned(releases: Releases) -> None:
    step = "def same(names) -> set[str]: return did(names)"
    releases.deploy("return flow.step(same, flow.step(same, {'b', 'a'}))", step)
    assert (releases.handle.result(), releases.effects) == (["a", "b"], [{"a", "b"}] * 2)


def test_a_cancellation_by_the_body_is_recorded(shop: Shop, kit: Kit) -> None:
    child = shop.app.job(name="child", delay=60, result_ttl=1)(lambda: None)

    async def parent(flow: Any) -> Any:
        state = await do((await shop.enqueue(child)).cancel())
        await do(flow.sleep(hours=1))  # after which the child is no longer known
        return state is State.CANCELLED

    handle = shop.durable(parent).enqueue()
    kit.advance(hours=1)
    assert handle.result() is True


def test_a_loop_in_another_order_pays_nobody_twice(releases: Releases) -> None:
    for order in ("abcd", "dbca"):
        releases.deploy(f"""
            for number, who in enumerate('{order}'):
                flow.step(did, who)
                if number == 1: flow.wait('go')
        """)
    assert "did at shop.py:9 has different arguments from the recorded did" in releases.suspension
    assert "new" in releases.app.flows.view(releases.handle.id).choices
    releases.resolve("new")
    releases.go()
    assert (releases.state, sorted(releases.effects)) == (State.DONE, list("abcd"))


@pytest.mark.parametrize(("choice", "effects"), [("same", [1]), ("new", [1, 2])])
def test_a_person_decides_about_other_arguments(
    releases: Releases, choice: str, effects: list[int]
) -> None:
    for amount in (1, 2):
        releases.deploy(f"paid = flow.step(did, {amount}){WAIT}; return paid")
    releases.resolve(choice)
    assert not releases.suspension
    releases.go()
    assert (releases.handle.result(), releases.effects) == (effects[-1], effects)


def test_with_strict_false_the_record_stands(releases: Releases) -> None:
    releases.deploy(f"flow.step(did, 1){WAIT}")
    releases.deploy(f"paid = flow.options(strict=False).step(did, 2){WAIT}; return paid")
    releases.go()
    assert (releases.handle.result(), releases.effects) == (1, [1])


@pytest.mark.parametrize("wait", ["sleep(", "wait('x', default=0, "])
def test_a_wait_does_not_get_the_record_of_a_removed_one(releases: Releases, wait: str) -> None:
    trial = f"flow.step(did, 'welcome'); flow.{wait}days=30); flow.step(did, 'charged')"
    releases.deploy(f"flow.{wait}ms=200); {trial}")
    releases.kit.advance(seconds=1)
    releases.deploy(trial)
    releases.resolve("new")
    releases.kit.advance(days=29)
    assert releases.effects == ["welcome"]
    releases.kit.advance(days=1)
    assert releases.effects == ["welcome", "charged"]


def test_a_sleep_whose_length_alone_has_changed_keeps_its_end(releases: Releases) -> None:
    releases.deploy("flow.sleep(days=2)")
    releases.deploy("flow.sleep(days=9)")
    releases.kit.advance(days=2)
    assert releases.state is State.DONE


def test_a_sleep_with_a_key_can_be_put_before_another(releases: Releases) -> None:
    releases.deploy("flow.sleep(days=2)")
    releases.deploy("flow.sleep(days=1, key='first'); flow.step(did, 1); flow.sleep(days=2)")
    releases.resolve("new")
    releases.kit.advance(days=2)
    assert (releases.state, releases.effects) == (State.DONE, [1])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("flow.step(count)", "flow.step(count); flow.step(count)"),
        ("flow.step(count); flow.step(count)", "flow.step(count)"),
        (
            "flow.sleep(ms=0); flow.step(count); flow.sleep(ms=0)",
            "flow.step(count); flow.sleep(ms=0)",
        ),
        ("flow.step(count)", "flow.repeat(lambda flow, _: Done(flow.step(count)), 0)"),
    ],
    ids=["one more", "one fewer", "the first of two", "into a loop"],
)
def test_identical_calls_whose_number_or_place_has_changed_suspend(
    releases: Releases, old: str, new: str
) -> None:
    releases.deploy(old + WAIT)
    before = list(releases.effects)
    releases.deploy(new + WAIT)
    assert releases.suspension
    releases.deploy(old + WAIT)
    releases.go()
    assert (releases.state, releases.effects) == (State.DONE, before)


def test_a_renamed_step_does_not_run_again(releases: Releases) -> None:
    releases.deploy(f"flow.step(charge, 5){WAIT}", "def charge(x): did(x)")
    releases.deploy(f"flow.step(bill, 5){WAIT}", "def bill(x): did(x)")
    assert "may be a new name for charge" in releases.suspension
    releases.deploy(f"flow.options(key='charge').step(bill, 5){WAIT}", "def bill(x): did(x)")
    releases.go()
    assert (releases.state, releases.effects) == (State.DONE, [5])


def test_a_step_that_has_moved_into_a_task_does_not_run_again(releases: Releases) -> None:
    releases.deploy("await flow.step(did, 1); await flow.wait('go')")
    task = "async def pay(flow): await flow.step(did, 1)"
    releases.deploy("await asyncio.gather(pay(flow)); await flow.wait('go')", task)
    releases.resolve("same")
    releases.go()
    assert (releases.state, releases.effects) == (State.DONE, [1])


@pytest.mark.parametrize(("choice", "effects"), [("same", [1]), ("new", [1, 2])])
@pytest.mark.parametrize(
    "new",
    [
        "await flow.wait('go'); await flow.step(did, 2)",
        "await asyncio.gather(pay(flow)); await flow.wait('go')",
    ],
)
def test_a_step_that_is_moved_and_given_other_arguments_suspends(
    releases: Releases, new: str, choice: str, effects: list[int]
) -> None:
    releases.deploy("await flow.step(did, 1); await flow.wait('go')")
    releases.deploy(f"{new}; await flow.wait('go')", "async def pay(f): await f.step(did, 2)")
    releases.go()
    if "has skipped the recorded did" in releases.suspension:  # the wait comes first now
        assert releases.effects == [1]
        return
    assert "the recorded did" in releases.suspension
    releases.resolve(choice)
    releases.go()
    assert (releases.state, releases.effects) == (State.DONE, effects)


@pytest.mark.parametrize("keys", [("", "new"), ("old", "new"), ("old", "")])
def test_a_step_with_another_key_suspends(releases: Releases, keys: tuple[str, str]) -> None:
    for key in keys:
        releases.deploy(f"flow.options(key={key!r}).step(did, 1){WAIT}")
    assert "may be a new name for" in releases.suspension
    releases.resolve("same")
    releases.go()
    assert (releases.state, releases.effects) == (State.DONE, [1])


def test_a_sleep_that_keeps_its_end_says_so(releases: Releases) -> None:
    for days in (1, 30):
        releases.deploy(f"flow.sleep(days={days})")
    assert "keeps its recorded end" in releases.records["0/@sleep#1"].note


def test_objects_without_a_plain_form_in_another_order_suspend(releases: Releases) -> None:
    customer = """
        class Customer:
            def __init__(self, name): self.name = name
            def pay(self): did(self.name)
    """
    for order in ("ab", "ba"):
        releases.deploy(f"for x in '{order}': flow.step(Customer(x).pay){WAIT}", customer)
    releases.go()
    assert "swapped places with an earlier call" in releases.suspension
    assert releases.effects == ["a"]


def test_the_cleanup_of_a_failed_attempt_is_no_ambiguity(releases: Releases) -> None:
    releases.deploy("""
        try:
            if not effects: raise ConnectionError
            flow.step(did, 'work')
        finally: flow.step(did, 'close')
    """)
    releases.kit.advance(minutes=1)
    assert (releases.state, releases.effects) == (State.DONE, ["close", "work"])


@pytest.mark.parametrize(
    "effect",
    [
        "app.pipelines.start(Pipeline('p', (Stage('all', listed(other.call())),)))",
        "app.jobs.signal(flow.id, 'x')",
        "await (await app.store()).signal(flow.id, 'x')",
        "flow.step(flow.spawn, other.call())",
        "for _ in flow.loop(range(2)): flow.spawn(other.call())",
    ],
)
def test_an_effect_that_would_be_repeated_or_lost_is_refused(
    releases: Releases, effect: str
) -> None:
    other = "from coord.workers import Pipeline, Stage, listed\n@app.job\ndef other(): did(1)"
    releases.deploy(effect, other, max_attempts=1)
    assert "replay would" in releases.handle.wait().cause
    assert releases.effects == []


def child(function: str, name: str = "") -> str:
    return f"@app.job(name={name or function!r})\ndef {function}(n): return did({function!r})\n"


@pytest.mark.parametrize(
    ("called", "declared"),
    [
        ("hold", child("hold")),
        ("hold", child("hold") + child("reserve")),
        ("reserve", child("reserve", "stock.reserve")),
    ],
)
@pytest.mark.parametrize(("choice", "runs"), [("same", 1), ("new", 2)])
def test_a_renamed_child_suspends(
    releases: Releases, called: str, declared: str, choice: str, runs: int
) -> None:
    body = "got = {}.enqueue(1).result(); flow.wait('go'); return got"
    releases.deploy(body.format("reserve"), child("reserve"))
    releases.deploy(body.format(called), declared)
    assert "may be a new name for @enqueue.reserve" in releases.suspension
    releases.resolve(choice)
    if choice == "new":  # so is the wait for the new child
        releases.resolve(choice)
    releases.go()
    assert (releases.handle.result(), len(releases.effects)) == (releases.effects[-1], runs)


def test_a_child_can_be_added_before_another(releases: Releases) -> None:
    body, declared = "reserve.enqueue(1); flow.wait('go')", child("reserve", "a") + child("mail")
    releases.deploy(body, declared)
    releases.deploy(f"mail.enqueue(1)\n{body}", declared)
    releases.resolve("new")
    assert (releases.suspension, releases.effects) == ("", ["reserve", "mail"])
