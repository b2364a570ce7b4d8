"""Every changing operation has a plan, does what that lists, and ignores a stale confirmation."""

import importlib
import json
import uuid
from pathlib import Path

import pytest

from tests.workers.console.api.scenario import SCENARIOS
from tests.workers.console.conftest import browse, reaching

pytest.importorskip("starlette")

for file in sorted(Path(__file__).parent.glob("*_scenarios.py")):
    importlib.import_module(f"tests.workers.console.api.{file.stem}")


@pytest.fixture(params=SCENARIOS, ids=lambda scenario: scenario.name)
def prepared(request, endpoints):
    space = f"plans-{uuid.uuid4().hex}/"
    with (
        browse(reaching(endpoints, space), space, request.param.app) as browser,
        request.param.set_up(browser) as case,
    ):
        yield browser, case


def stored(browser):
    prefix = browser.space.removesuffix("/")  # builds and settings are next to the space
    reply = browser.call(lambda: browser.jobs.client.get(prefix, prefix=True))
    return {kv.key: kv.mod_revision for kv in reply.kvs}


def send(browser, case, query, status=200):
    reply = browser.http.post(
        f"/api/v1{case.path}?{query}", json=case.body, headers=browser.headers
    )
    assert reply.status_code == status, reply.text
    return reply.json()


def test_a_confirmed_plan_does_what_it_lists(prepared):
    browser, case = prepared
    before = stored(browser)
    plan = send(browser, case, "preview=true")
    assert plan["question"]
    assert not plan["refusal"]
    assert case.shows
    for text in case.shows:
        assert text in json.dumps(plan, ensure_ascii=False)
    if not case.only_stops:
        assert send(browser, case, "expect=0-0", 409)["plan"]["question"] == plan["question"]
    assert stored(browser) == before
    assert not case.is_done()
    case.harmless()
    send(browser, case, f"expect={'0-0' if case.only_stops else plan['token']}")
    assert case.is_done()


def test_a_stale_token_changes_nothing(prepared):
    browser, case = prepared
    plan = send(browser, case, "preview=true")
    if case.meanwhile is None:  # then only the token of another plan can be stale
        assert send(browser, case, "preview=true")["token"][-32:] == plan["token"][-32:]
        return
    case.meanwhile()
    before = stored(browser)
    failure = send(browser, case, f"expect={plan['token']}", 409)
    assert (failure["code"], failure["outcome"]) == ("stale_plan", "not done")
    assert failure["plan"]["refusal"] or failure["plan"]["token"] != plan["token"]
    assert stored(browser) == before


def test_every_changing_operation_has_a_plan_and_a_scenario():
    from coord.workers.console.routes import OPERATIONS

    changing = [each for each in OPERATIONS if each.method != "GET" and not each.only_reads]
    assert [each.name for each in changing if not each.planner] == []
    assert {each.name for each in changing} == {scenario.operation for scenario in SCENARIOS}
