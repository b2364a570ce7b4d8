"""Generated and recorded histories of faults keep the rules in `histories`."""

import asyncio
import random
from unittest import mock

import pytest
from attrs import evolve
from msgspec.structs import replace

from coord.testing.local import in_loop
from coord.workers.alerts import monitor
from coord.workers.alerts.check import build_alerts, run_check
from coord.workers.alerts.election import SenderElection
from tests.violations import Violation
from tests.workers.alerts.faulty_site import DAY_MS, HOUR_MS, open_site
from tests.workers.alerts.histories import ERRORS, History, play_history, topic_of

DOWN, _, REVOKED = ERRORS
ONE_MORE = ("fail_jobs", {"function": "send", "error": DOWN, "count": 1})
AN_HOUR = ("let_time_pass", {"hours": 1})
CASES = {
    "steady_growth": [ONE_MORE, AN_HOUR] * 9,
    "second_outage": [
        ("fail_jobs", {"function": "send", "error": DOWN, "count": 5}),
        ("repair_jobs", {"function": "send", "keep": 1}),
        ("fail_jobs", {"function": "send", "error": REVOKED, "count": 30}),
    ],
    "growth_after_repair": [
        *[ONE_MORE, AN_HOUR] * 2,
        ("repair_jobs", {"function": "send", "keep": 1}),
        *[ONE_MORE, AN_HOUR],
    ],
    "single_errors": [("fail_without_grouping", {"count": 1})],
    "paired_errors": [("fail_without_grouping", {"count": 2})],
    "old_failure_and_deadline": [
        ("fail_runs", {"error": DOWN, "count": 1}),
        ("hang_run", {}),
    ],
    "identical_runs": [("fail_runs", {"error": DOWN, "count": 11})],
    "runs_fail_again_while_the_receiver_is_down": [
        ("fail_runs", {"error": DOWN, "count": 1}),
        ("change_receiver", {}),
        ("repair_runs", {"keep": 0}),
        ("fail_runs", {"error": DOWN, "count": 1}),
    ],
    "broken_sender": [
        ("fail_jobs", {"function": "send"}),
        ("change_sender", {"index": 0}),
        ("fail_jobs", {"function": "charge"}),
        ("change_sender", {"index": 1}),
        ("change_disk", {}),
    ],
    "full_disk": [("change_disk", {"state": "filling"}), ("change_disk", {"state": "full"})],
    "no_power": [("change_power", {}), ("let_time_pass", {})],
}


async def play_case(case, is_pager):
    async with open_site(2, is_pager) as site:
        history = History(site, random.Random(0))
        for step, arguments in [*CASES[case], ("repair_everything", {})]:
            await history.play(step, **arguments)


@pytest.mark.parametrize("is_pager", [False, True])
@pytest.mark.parametrize("case", CASES)
@in_loop
async def test_a_recorded_history_keeps_the_rules(case, is_pager):
    await play_case(case, is_pager)


@pytest.mark.parametrize(
    "seeds",
    [
        range(6),
        (287, 722, 969),  # a repair removes the failures that nobody has heard of
        (428,),  # growth falls due just before the heartbeats are counted
        (162, 568),  # an effect that was once sent alone has its cause's new kind of error
        *(pytest.param(range(n, n + 5), marks=pytest.mark.campaign) for n in range(0, 1000, 5)),
    ],
    ids=str,
)
@pytest.mark.timeout(900)
def test_generated_histories_keep_the_rules(seeds):
    for seed in seeds:
        asyncio.run(play_history(seed))


async def forget_failures(channel, *args, notify=monitor._Channel.notify):
    channel._has_failed = False
    return await notify(channel, *args)


async def skip_the_line(election, client, stand_in_line=SenderElection._stand_in_line):
    lease, _ = await stand_in_line(election, client)
    return lease, True


def ignore_series(found, *_):
    return build_alerts(found)


@pytest.mark.parametrize(
    ("case", "rule", "target", "bug"),
    [
        ("growth_after_repair", "growth", "alerts.tracking.EVENTS", ()),
        ("steady_growth", "growth", "alerts.changes.is_within", lambda *_: True),
        ("steady_growth", "once", "alerts.changes.DAY_MS", HOUR_MS),
        ("full_disk", "prompt", "alerts.errors.KINDS_MAX", 0),
        ("single_errors", "once", "alerts.errors.class_and_codes", lambda text: (text,)),
        ("identical_runs", "once", "alerts.check.build_alerts", ignore_series),
        ("old_failure_and_deadline", "cause", "doctor.causes._CauseIndex._explains", lambda *_: 1),
        ("broken_sender", "prompt", "alerts.election.SenderElection._stand_in_line", skip_the_line),
        ("broken_sender", "heartbeat", "alerts.monitor._Channel.notify", forget_failures),
    ],
)
@in_loop
async def test_the_model_finds_a_planted_bug(case, rule, target, bug):
    with mock.patch(f"coord.workers.{target}", bug), pytest.raises(Violation, match=f"^{rule}:"):
        await play_case(case, is_pager=True)


@pytest.mark.parametrize("is_pager", [False, True])
@in_loop
async def test_an_upgrade_neither_resolves_open_alerts_nor_repeats_them(is_pager):
    """0.10.0 has an alert for each run, and stores nothing about errors."""

    async def check_like_0_10_0(store):
        with mock.patch("coord.workers.alerts.check.build_alerts", ignore_series):
            check = await run_check(store)
        return evolve(check, alerts={n: replace(it, kinds=()) for n, it in check.alerts.items()})

    async def listen():
        return [(item.status, item.about) for item in await listen_to(site)]

    async with open_site(1, is_pager, "shop") as site:
        with mock.patch("tests.workers.alerts.faulty_site.run_check", check_like_0_10_0):
            runs = [await site.fail_run(error) for error in (DOWN, DOWN, REVOKED)]
            await site.fail_jobs("send", DOWN, 3)
            site.disk = "full"
            assert len(await listen()) == 5
        await site.stop_copy(site.copies[0])
        site.start_copy()
        assert await listen() == []
        runs.append(await site.fail_run(REVOKED))
        assert [status for status, _ in await listen()] == ["worse"]
        await site.fail_jobs("send", REVOKED)
        assert await listen() == [("worse", "queue mail")]
        for run in runs:
            await site.retry_run(run)
        resolved = await listen()
        if is_pager:
            assert sorted(map(topic_of, site.incidents.values())) == ["disk", "send"]
        else:
            assert sorted(resolved) == [("resolved", f"pipeline {run}") for run in runs[:3]]


@in_loop
async def test_failed_runs_keep_the_id_of_the_first_until_the_last_is_repaired():
    async with open_site() as site:
        history = History(site, random.Random(0))
        await history.play("fail_runs", error=DOWN, count=2)
        first, second = site.streak
        await site.retry_run(first)
        await history.play("fail_runs", error=REVOKED, count=1)
        item = site.messages[-1].items[0]
        assert (item.id, item.status) == (f"pipeline/{first}/failed", "worse")
        assert item.text.endswith("(with a new kind of error)")
        assert "and so has 1 later run" in item.text
        assert f"coord pipeline retry {second}" in item.text


async def listen_to(site):
    """Return the items that arrive within the delay."""
    messages = [message for _ in range(4) for message in await site.check()]
    return [item for message in messages for item in message.items]


@pytest.mark.parametrize("is_pager", [False, True])
@in_loop
async def test_the_dead_jobs_of_a_durable_function_are_one_alert(is_pager):
    async with open_site(1, is_pager) as site:
        await site.fail_jobs("order", DOWN, 3)
        (item,) = await listen_to(site)
        assert item.id == "queue/orders/dead/order"
        await site.fail_jobs("order", DOWN)
        assert await listen_to(site) == []
        await site.acknowledge("queue orders")
        await listen_to(site)
        await site.kit.advance(days=2)
        assert await listen_to(site) == []
        assert not site.incidents
        await site.fail_jobs("order", DOWN)
        assert [item.id for item in await listen_to(site)] == ["queue/orders/dead/order"]
        (job,) = await site.fail_jobs("order", "")
        await site.kit.advance(minutes=11)
        texts = {item.about: item.text for item in await listen_to(site)}
        assert "has not run 1 of its undos" in texts[f"job {job}"]


@in_loop
async def test_an_upgrade_keeps_the_alert_of_a_dead_durable_job_until_it_is_repaired():
    async with open_site() as site:
        with mock.patch("coord.workers.alerts.check.combine_dead_flows", lambda alerts, _: alerts):
            (job,) = await site.fail_jobs("order", DOWN)
            opened = {item.id for item in await listen_to(site)}
            assert len(opened) == 2
        assert await listen_to(site) == []
        await site.kit.store.delete(job)
        resolved = {item.id for item in await listen_to(site) if item.status == "resolved"}
        assert resolved == opened


@in_loop
async def test_errors_with_different_codes_from_one_line_are_each_new():
    async with open_site() as site:
        for status in (500, 502, 401):
            await site.fail_jobs("send", f"HTTP {status}")
            assert len(await listen_to(site)) == 1
        heard = []
        for user in ("ann", "bob", "eve", "joe"):
            await site.fail_jobs("send", f"HTTP 404 for {user}")
            heard.append(len(await listen_to(site)))
        assert heard == [1, 0, 0, 0]


@in_loop
async def test_a_new_kind_of_error_that_is_repaired_within_the_delay_is_not_sent():
    async with open_site() as site:
        await site.fail_jobs("send", DOWN)
        await listen_to(site)
        (job,) = await site.fail_jobs("send", REVOKED)
        assert await site.check() == []
        await site.kit.store.delete(job)
        assert await listen_to(site) == []


@in_loop
async def test_a_failed_run_that_is_deleted_after_its_retention_is_no_repair():
    async def fail_run():
        site.run_error = DOWN
        pipeline = await site.kit.pipelines.start(site.upload.build())
        await site.kit.run()
        site.run_error = ""
        return pipeline

    async with open_site(1, is_pager=True) as site:
        for _ in range(12):  # for two and a half hours
            await fail_run()
            await listen_to(site)
            await site.kit.advance(minutes=8)
            await site.check()
        assert [topic_of(message.items[0]) for message in site.messages].count("runs") == 2


@pytest.mark.parametrize("days", [3, pytest.param(30, marks=pytest.mark.campaign)])
@pytest.mark.parametrize("is_grouped", [True, False])
@in_loop
async def test_a_bad_address_every_day_sends_one_message_a_day(days, is_grouped):
    async with open_site() as site:
        words = History(site, None).words
        for _ in range(days):
            started = site.now
            await site.fail_jobs("send", f"address {7 if is_grouped else next(words)} is bad")
            for _ in range(4):
                await site.check()
            await site.kit.advance(ms=started + DAY_MS - site.now)
        assert len(site.messages) == days
