"""Which messages a sequence of checks causes, on a virtual clock."""

import asyncio
from contextlib import nullcontext
from pathlib import Path
from unittest import mock

import pytest
from attrs import evolve
from msgspec.structs import replace

from coord.doctor.finding import Severity, Subject, error, warning
from coord.errors import ErrorCode, Unavailable
from coord.recipes.parts.line import lease_name
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers.alerts.check import Check, build_alerts
from coord.workers.alerts.message import Origin, neutralize
from coord.workers.alerts.monitor import Monitor, MonitorSettings
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.testing.hand_timer import HandTimer

HOUR_MS = 3_600_000
DEAD = warning(Subject("queue", "mail"), "5 jobs are dead; see coord errors", "card 4242").named(
    "dead", 5
)
STALLED = error(Subject("queue", "mail"), "is stalled").named("waiting")
DOWN = error(Subject("store"), "does not answer")


class Inbox:
    def __init__(self, name="inbox"):
        self.id = self.label = name
        self.messages = []
        self.is_down = False

    async def send(self, message):
        if self.is_down:
            raise ConnectionError("refused")
        self.messages.append(message)


class Installation:
    def __init__(self, copies=1):
        self.timer = HandTimer()
        self.store = JobStore(LocalCluster().client(), Places(), self.timer)
        self.inbox = Inbox()
        self.monitors = [self.start(self.inbox) for _ in range(copies)]

    def start(self, *inboxes, **settings):
        origin = Origin("shop", "https://console/")
        return Monitor(Places(), inboxes, MonitorSettings(origin, **settings))

    async def see(self, *findings, checks=5, intervals=1, kinds=()):
        """Return the counts of the messages that some checks cause."""
        known = len(self.inbox.messages)
        alerts = {name: replace(it, kinds=kinds) for name, it in build_alerts(findings).items()}
        check = Check(alerts, DOWN not in findings, intervals)
        for _ in range(checks):
            self.timer.advance(30_000 * intervals)
            for monitor in self.monitors:
                await monitor.notify(self.store, check)
        return [message.counts for message in self.inbox.messages[known:]]


@pytest.mark.parametrize("copies", [1, 3])
@in_loop
async def test_a_problem_is_sent_when_it_begins_grows_lasts_and_ends(copies):
    installation = Installation(copies)
    assert await installation.see(DEAD, checks=4) == []
    assert await installation.see(DEAD, checks=1) == [{"new": 1}]
    assert installation.inbox.messages[0].body.splitlines() == [
        "New:",
        "- warning, queue mail: 5 jobs are dead; see coord errors",
        "  https://console/queues/mail",
    ]
    more = DEAD.named("dead", 6)
    assert await installation.see(more) == []
    installation.timer.advance(HOUR_MS)
    assert await installation.see(more) == [{"worse": 1}]
    more = DEAD.named("dead", 600)
    assert await installation.see(more) == []
    assert await installation.see(evolve(more, severity=Severity.ERROR)) == [{"worse": 1}]
    installation.timer.advance(24 * HOUR_MS)
    assert await installation.see(more) == [{"reminder": 1}]
    assert await installation.see(checks=4) == []
    assert await installation.see() == [{"resolved": 1}]
    assert installation.inbox.messages[-1].severity == "ok"
    assert "4242" not in repr(installation.inbox.messages)


@in_loop
async def test_an_acknowledged_problem_is_neither_repeated_nor_resolved():
    installation = Installation()
    await installation.see(DEAD)
    installation.timer.advance(48 * HOUR_MS)
    assert await installation.see(evolve(DEAD, severity=Severity.NOTE, acknowledged_by="ann")) == []
    assert await installation.see(DEAD.named("dead", 6)) == [{"worse": 1}]


@in_loop
async def test_a_restart_repeats_nothing_and_the_stored_form_is_stable():
    installation = Installation()
    await installation.see(DEAD)
    await installation.monitors[0].resign()
    (kv,) = (await installation.store.client.get(Places().alerts, prefix=True)).kvs
    golden = Path(__file__).parents[2] / "golden/alert-record-1.txt"
    assert [kv.key, kv.value] == golden.read_bytes().splitlines()
    installation.monitors = [installation.start(installation.inbox)]
    assert await installation.see(DEAD, checks=10) == []
    assert await installation.see() == [{"resolved": 1}]


@in_loop
async def test_a_receiver_that_was_down_gets_what_it_missed_and_others_are_unaffected():
    installation = Installation()
    other = Inbox("other")
    heartbeat = mock.Mock()
    installation.monitors = [installation.start(installation.inbox, other, heartbeat=heartbeat)]
    installation.inbox.is_down = True
    await installation.see(DEAD)
    await installation.see()
    assert heartbeat.ping.call_count == 4
    await installation.monitors[0].resign()
    installation.monitors = [installation.start(installation.inbox, other)]
    installation.inbox.is_down = False
    assert await installation.see() == [{"missed": 1}]
    assert [message.counts for message in other.messages] == [{"new": 1}, {"resolved": 1}]


@in_loop
async def test_each_copy_reports_a_dead_cluster_which_resolves_no_other_problem():
    installation = Installation(copies=2)
    await installation.see(DEAD)
    assert await installation.see(DOWN, checks=20) == [{"new": 1}] * 2
    assert await installation.see(DEAD, checks=20) == [{"resolved": 1}]


@pytest.mark.parametrize("was_delivered", [True, False])
@in_loop
async def test_an_outage_is_remembered_across_restarts(tmp_path, was_delivered):
    installation = Installation()

    async def restart():
        await installation.monitors[0].resign()
        installation.monitors = [installation.start(installation.inbox, state_dir=tmp_path)]

    installation.inbox.is_down = not was_delivered
    await restart()
    await installation.see(DOWN)
    if was_delivered:
        (file,) = tmp_path.iterdir()
        golden = Path(__file__).parents[2] / "golden/alert-state-2.txt"
        assert [file.name, file.read_text()] == golden.read_text().splitlines()
        # The rest of the test uses the form of 0.11.0.
        file.write_text(golden.with_name("alert-state-1.txt").read_text().splitlines()[1])
    await restart()
    assert await installation.see(DOWN) == []
    await restart()
    installation.inbox.is_down = False
    assert await installation.see() == ([] if was_delivered else [{"new": 1}]) + [{"resolved": 1}]
    await restart()
    assert await installation.see() == []


@in_loop
async def test_an_unusable_state_directory_does_not_stop_alerts(tmp_path):
    installation = Installation()
    (tmp_path / "file").touch()
    installation.monitors = [
        installation.start(installation.inbox, state_dir=tmp_path / "file/state")
    ]
    assert await installation.see(DOWN, checks=10) == [{"new": 1}]
    assert await installation.see() == [{"resolved": 1}]


@in_loop
async def test_a_cluster_that_rejects_writes_causes_one_message():
    installation = Installation()
    full = Unavailable("full", ErrorCode.NO_SPACE)
    with mock.patch.object(installation.store.client, "txn", side_effect=full):
        assert await installation.see(DEAD, checks=20) == [{"new": 1}]
    assert await installation.see(DEAD) == []


@in_loop
async def test_a_restart_is_silent_but_a_crash_loop_is_not():
    installation = Installation()
    member = error(Subject("member", "n1"), "does not answer")
    for _ in range(3):
        assert await installation.see(member, checks=4) + await installation.see() == []
    for _ in range(10):
        await installation.see(member, checks=1)
        await installation.see(checks=1)
    assert len(installation.inbox.messages) == 1


@in_loop
async def test_effects_are_grouped_with_their_cause_until_it_is_resolved():
    installation = Installation()
    late = [
        error(Subject("schedule", f"s{number}"), "is overdue").named("late")
        for number in range(300)
    ]
    effects = [evolve(finding, cause="steward") for finding in late]
    assert await installation.see(error(Subject("steward"), "is missing"), *effects) == [{"new": 1}]
    assert "and 297 more" in installation.inbox.messages[0].body
    assert await installation.see(*late[:200]) == [{"new": 200, "resolved": 1}]
    assert len(installation.inbox.messages[1].body) < 500


@in_loop
async def test_a_stop_during_a_delivery_does_not_repeat_the_message():
    installation = Installation()

    async def send_and_stop(message):
        running.cancel()
        await settle()

    with (
        mock.patch.object(installation.inbox, "send", send_and_stop),
        mock.patch("coord.workers.alerts.monitor.run_check") as run_check,
    ):
        run_check.return_value = Check(build_alerts([DEAD]))
        monitor = installation.start(installation.inbox, delay_ms=0)
        running = asyncio.create_task(monitor.run(lambda: nullcontext(installation.store)))
        await asyncio.wait([running])
    assert await installation.see(DEAD) == []
    assert await installation.see() == [{"resolved": 1}]


@in_loop
async def test_two_slow_checks_confirm_a_change_but_one_does_not():
    installation = Installation()
    assert await installation.see(DEAD, checks=1, intervals=6) == []
    assert await installation.see(DEAD, checks=1, intervals=6) == [{"new": 1}]
    assert await installation.see(checks=1, intervals=6) == []
    assert await installation.see(checks=1, intervals=6) == [{"resolved": 1}]


@pytest.mark.parametrize("finding", [DEAD, DOWN], ids=["large space", "outage"])
@in_loop
async def test_slow_checks_do_not_multiply_the_delay(finding):
    installation = Installation()

    async def check_slowly(store, with_approvals):
        await asyncio.sleep(0.02)
        return Check(build_alerts([finding]), is_complete=finding is not DOWN)

    with (
        mock.patch.object(installation.inbox, "send", side_effect=lambda message: running.cancel()),
        mock.patch("coord.workers.alerts.monitor.run_check", side_effect=check_slowly) as run_check,
    ):
        monitor = installation.start(installation.inbox, interval_ms=5, delay_ms=20)
        running = asyncio.create_task(monitor.run(lambda: nullcontext(installation.store)))
        await asyncio.wait([running])
    assert run_check.call_count == 2


def test_names_cannot_become_mentions_or_markup():
    text = neutralize("<!channel> @everyone [pay](x) *a* `b` _c_ &lt;\nBcc: x")
    assert not set(text) & set("<>@[]*`&\n")
    assert "_c_" not in text
    command = "coord queue replay send_mail.eu_west --all"
    assert neutralize(command) == command


def test_a_name_with_an_at_sign_can_be_copied_from_a_message():
    command = "coord del 'coord-backup//backups#declared@n2'"
    assert neutralize(command) == command
    assert "@" not in neutralize("@ann x@everyone x-@bob")


@in_loop
async def test_an_acknowledgement_is_stored_and_its_end_is_reported_immediately():
    installation = Installation()
    await installation.see(DEAD)
    await installation.see(evolve(DEAD, severity=Severity.NOTE, acknowledged_by="ann"))
    await installation.monitors[0].resign()
    (kv,) = (await installation.store.client.get(Places().alerts, prefix=True)).kvs
    golden = Path(__file__).parents[2] / "golden/alert-record-2.txt"
    assert [kv.key, kv.value] == golden.read_bytes().splitlines()
    assert await installation.see(DEAD) == [{"reminder": 1}]


@in_loop
async def test_another_problem_of_the_same_subject_neither_takes_nor_hides_effects():
    installation = Installation()
    late = error(Subject("schedule", "morning"), "is overdue").named("late")
    await installation.see(DEAD)
    assert await installation.see(DEAD, STALLED, evolve(late, cause="queue mail")) == [{"new": 1}]
    assert await installation.see(DEAD, late) == [{"new": 1, "resolved": 1}]


@in_loop
async def test_a_record_under_the_prefix_of_0_10_0_takes_precedence_until_it_is_rewritten():
    installation = Installation()
    client = installation.store.client
    dead = evolve(DEAD, scope="send")
    key, value = (Path(__file__).parents[2] / "golden/alert-record-4.txt").read_bytes().splitlines()
    await client.put(key, value)
    await client.put(key.replace(b"record6", b"record"), value.replace(b"sent_unix_ms", b"other"))
    assert await installation.see(dead) == []
    installation.timer.advance(HOUR_MS)
    assert await installation.see(dead.named("dead", 50), checks=10) == [{"worse": 1}]
    await installation.monitors[0].resign()
    (kv,) = (await client.get(Places().alerts, prefix=True)).kvs
    assert kv.key == key.replace(b"record6", b"record")


@pytest.mark.parametrize("is_waiting", [False, True])
@in_loop
async def test_the_pauses_between_messages_about_growth_double_up_to_a_day(is_waiting):
    installation = Installation()
    hours = []
    for hour in range(80):
        finding = evolve(STALLED, count=hour + 1) if is_waiting else DEAD.named("dead", hour + 1)
        if await installation.see(finding):
            hours.append(hour)
        installation.timer.advance(HOUR_MS - 5 * 30_000)
    assert hours == [0, 1, 3, 7, 15, 31, 55, 79]


@in_loop
async def test_a_reminder_does_not_postpone_growth():
    installation = Installation()
    await installation.see(DEAD)
    installation.timer.advance(24 * HOUR_MS)
    assert await installation.see(DEAD) == [{"reminder": 1}]
    assert await installation.see(DEAD.named("dead", 6)) == [{"worse": 1}]


@in_loop
async def test_a_record_of_0_11_0_is_neither_resolved_nor_sent_again():
    installation = Installation()
    key, value = (Path(__file__).parents[2] / "golden/alert-record-5.txt").read_bytes().splitlines()
    await installation.store.client.put(key, value)
    installation.timer.advance(5 * HOUR_MS)
    assert await installation.see(evolve(DEAD, count=3), kinds=("x", "y")) == []
    assert await installation.see() == [{"resolved": 1}]


@in_loop
async def test_the_stored_form_of_an_unsent_kind_and_of_the_line_is_stable():
    installation = Installation()
    dead = evolve(DEAD, count=2)
    await installation.see(dead, kinds=("a",))
    for hours in (1, 24):
        installation.timer.advance(hours * HOUR_MS)
        await installation.see(dead.named("dead", 6), kinds=("a",))
    line = await installation.store.client.get(Places().alerts + b"inbox/line/", prefix=True)
    assert [kv.key.rpartition(b"/")[2] for kv in line.kvs] == [lease_name(line.kvs[0].lease)]
    installation.inbox.is_down = True
    await installation.see(dead.named("dead", 7), kinds=("a", "b"))
    (kv,) = (await installation.store.client.get(Places().alerts, prefix=True)).kvs
    golden = Path(__file__).parents[2] / "golden/alert-record-6.txt"
    assert [kv.key, kv.value] == golden.read_bytes().splitlines()


@in_loop
async def test_a_single_copy_tries_again_after_each_check():
    installation = Installation()
    with mock.patch.object(installation.inbox, "send", side_effect=ConnectionError) as send:
        await installation.see(DEAD, checks=7)
    assert send.call_count == 3
