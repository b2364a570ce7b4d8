"""Each service gets messages that it accepts, and incidents open and close with their problems."""

from pathlib import Path

import pytest
from attrs import evolve

from coord.doctor.finding import Severity, Subject, error
from coord.testing.local import in_loop
from coord.workers.alerts.message import Origin
from coord.workers.alerts.monitor import Monitor, MonitorSettings
from coord.workers.alerts.receivers.urls import create_receiver
from coord.workers.jobs.keys import Places
from tests.workers.alerts.services import stand_ins
from tests.workers.alerts.test_monitor import DEAD, DOWN, Installation
from tests.workers.alerts.test_receivers import send_sample

pytestmark = pytest.mark.integration

PAGERDUTY = "pagerduty://key@key?action=map&dedup=shop"
PAGERS = [PAGERDUTY, "pagerduty://key@key", "opsgenie://key?alias=shop-eu&region=eu"]
CUSTOM = "https://custom.example/hook"
WEBHOOKS = [
    "https://powerplatform.example:443/powerautomate/automations/direct/workflows/0a1b/triggers/manual/paths/invoke?api-version=1&sig=x",
    "https://discord.example/api/webhooks/1/token",
    "https://slack.example/services/T1/B1/token",
    CUSTOM,
]
ALL = [*PAGERS, *WEBHOOKS, "discord://1/token", "slack://T1/B1/token"]
LONG = [error(Subject("queue", f"q{n}x"), "遅い " * 400).named(f"kind{n}") for n in range(14)]


@pytest.fixture
def services():
    with stand_ins() as services:
        yield services


def sending_to(url):
    installation = Installation(copies=0)
    installation.monitors = [installation.start(create_receiver(url))]
    return installation


@pytest.mark.parametrize("url", ALL)
@in_loop
async def test_many_long_problems_are_all_shown(services, url):
    await sending_to(url).see(*LONG)
    assert services.rejections == 0
    assert [
        finding.about for finding in LONG if finding.about not in " ".join(services.shown)
    ] == []
    if url in WEBHOOKS:
        (payload,) = services.requests
        assert payload.keys() >= {"title", "text", "severity", "counts"}
        assert payload["type"] == ("message" if "powerplatform" in url else "alerts")
        assert len(payload["alerts"]) == len(LONG)


@pytest.mark.parametrize("url", PAGERS)
@in_loop
async def test_each_problem_has_one_incident_that_any_server_can_close(services, url):
    installation = sending_to(url)
    worse = evolve(DEAD, severity=Severity.ERROR)
    acknowledged = evolve(DEAD, severity=Severity.NOTE, acknowledged_by="ann")
    steps = [
        ([DEAD], 1, 1), ([DOWN], 2, 2), ([DEAD], 2, 1), ([worse], 3, 1), ([acknowledged], 3, 0),
        ([worse], 4, 1), ([], 4, 0),
    ]  # fmt: skip
    for number, (findings, pages, incidents) in enumerate(steps):
        await installation.see(*findings)
        assert (len(services.shown), len(services.incidents)) == (pages, incidents), findings
        if DOWN not in findings:
            await installation.monitors[0].resign()
            settings = MonitorSettings(Origin(f"server{number}"))
            installation.monitors = [Monitor(Places(), [create_receiver(url)], settings)]


@in_loop
async def test_a_missed_problem_pages_and_the_incident_of_0_9_0_is_closed(services):
    installation = sending_to(PAGERDUTY)
    services.incidents["shop"] = "opened before the upgrade"
    services.override = lambda body: 503
    await installation.see(DEAD)
    await installation.see()
    services.override = lambda body: None
    await installation.see()
    assert (len(services.shown), services.incidents) == (1, {})


@in_loop
async def test_a_flood_of_one_kind_does_not_delay_an_outage(services):
    flood = [
        error(Subject("schedule", f"s{number}"), "is overdue").named("late")
        for number in range(200)
    ]
    await sending_to(PAGERDUTY).see(*flood, DOWN)
    assert len(services.requests) == 20
    assert "does not answer" in services.shown[1]


@pytest.mark.parametrize(("status", "checks"), [(400, 5), (500, 8)])
@pytest.mark.parametrize(
    "is_bad", [lambda body: len(body) > 2500, lambda body: b", queue q0x" in body]
)
@pytest.mark.parametrize("url", [CUSTOM, PAGERDUTY])
@in_loop
async def test_a_rejected_message_is_shortened(services, url, is_bad, status, checks):
    installation = sending_to(url)
    services.override = lambda body: status if is_bad(body) else None
    await installation.see(LONG[0], checks=checks)
    (shown,) = services.shown
    assert "shortened" in shown
    await installation.see(DOWN)
    assert "does not answer" in services.shown[1]


@pytest.mark.parametrize("status", [401, 429, 503])
@in_loop
async def test_nothing_is_lost_while_every_form_fails(services, status):
    installation = sending_to(CUSTOM)
    services.override = lambda body: status
    await installation.see(DEAD, checks=10)
    services.override = lambda body: None
    await installation.see(DEAD)
    assert len(services.shown) == 1
    assert services.requests[-1]["alerts"][0]["text"] == DEAD.text


@pytest.mark.parametrize("url", ALL)
def test_a_sample_is_shown_and_closes_only_its_own_incident(services, url, monkeypatch):
    monkeypatch.setattr("coord.workers.alerts.sender.SAMPLE_OPEN_S", 0)
    services.incidents["shop"] = "real"
    send_sample("--to", url, code=0)
    (shown,) = services.shown
    assert "this is a test" in shown
    assert services.incidents == {"shop": "real"}


@pytest.mark.parametrize("url", ["pagerduty://key@key", "opsgenie://key"])
@in_loop
async def test_clusters_that_share_a_url_have_separate_incidents(services, url):
    north = sending_to(url)
    south = sending_to(url)
    await north.see(DOWN)
    await south.see(DOWN)
    assert len(services.incidents) == 2
    await north.see()
    assert len(services.incidents) == 1


@pytest.mark.parametrize("url", PAGERS)
@in_loop
async def test_an_outage_that_two_copies_reported_leaves_no_incident(services, url):
    installation = sending_to(url)
    installation.monitors.append(installation.start(create_receiver(url)))
    await installation.see(DOWN)
    assert services.incidents
    await installation.see()
    assert services.incidents == {}


@in_loop
async def test_the_stored_name_of_an_incident_is_stable(services, monkeypatch):
    monkeypatch.setattr("secrets.token_hex", lambda size: "ab" * size)
    installation = sending_to("pagerduty://key@key")
    await installation.see(DEAD)
    await installation.monitors[0].resign()
    (kv,) = (await installation.store.client.get(Places().alerts, prefix=True)).kvs
    golden = Path(__file__).parents[2] / "golden/alert-record-3.txt"
    assert [kv.value.decode(), *services.incidents] == golden.read_text().splitlines()


@pytest.mark.parametrize("url", PAGERS)
@in_loop
async def test_growth_after_a_repair_replaces_the_incident_once(services, url):
    installation = sending_to(url)
    await installation.see(DEAD)
    await installation.see(DEAD.named("dead", 1))
    installation.timer.advance(3_600_000)
    services.override = lambda body: 503
    await installation.see(DEAD.named("dead", 2))
    services.override = lambda body: None
    await installation.see(DEAD.named("dead", 2))
    assert (len(services.shown), len(services.incidents)) == (2, 1)
    assert "worse" in services.shown[1].lower()
    await installation.see()
    assert services.incidents == {}


@pytest.mark.parametrize(("option", "priorities"), [("", "P1 P3"), ("&priority=p2", "P2 P2")])
@in_loop
async def test_the_priority_in_opsgenie_follows_the_severity_unless_it_is_set(
    services, option, priorities
):
    await sending_to(f"opsgenie://key?alias=shop{option}").see(DEAD, DOWN)
    assert [request["priority"] for request in services.requests] == priorities.split()
