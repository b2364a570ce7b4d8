"""The checks of gates, builds, divisions, groups, boards and special queues, told lies."""

from contextlib import nullcontext

import msgspec
import pytest

from coord.protocol.model import Cause, Event, EventKind, KeyValue
from coord.recipes.balancer import Policy
from coord.recipes.gates.gate import Opening
from coord.recipes.monitor import ChangeKind, KeyChange
from coord.recipes.progress import Progress
from coord.recipes.registry import Instance
from simulation.cluster.checks.lease_checks import SessionRecord
from simulation.cluster.violation import Violation
from simulation.recipes import (
    barriers,
    boards,
    builds,
    combined_gates,
    configs,
    gates,
    groups,
    kinds,
    monitors,
    partitions,
    progress,
    registries,
)
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import (
    Crossing,
    Followed,
    Journal,
    Listing,
    Lookup,
    Passage,
    ProgressSample,
    Reading,
    Receipt,
    Shown,
    Spread,
    Watched,
)
from simulation.recipes.queue_checks import QueueLog
from simulation.recipes.random_source import EPOCH_MS


class _Log:
    """Revisions 2, 3, ... one step each, seen 100 ms apart."""

    def __init__(self) -> None:
        self._events: dict[int, list[Event]] = {}
        self._seen_ms: dict[int, float] = {}
        self._made: dict[str, int] = {}
        self.observations = Observations(
            self._events, self._seen_ms, {1: SessionRecord(1, 1_000, 1e9)}, Journal()
        )

    @property
    def revision(self) -> int:
        return len(self._events) + 1

    def put(self, key: str, value: bytes = b"", lease: int = 0) -> int:
        at = self.revision + 1
        made = self._made.setdefault(key, at)
        kv = KeyValue(key.encode(), value, made, at, 1 if made == at else 2, lease)
        self._events[at] = [Event(EventKind.PUT, Cause.WRITTEN, kv)]
        self._seen_ms[at] = 100.0 * at
        return at

    def delete(self, key: str) -> int:
        at = self.revision + 1
        del self._made[key]
        kv = KeyValue(key.encode(), b"", 0, at, 0)
        self._events[at] = [Event(EventKind.DELETE, Cause.DELETED, kv)]
        self._seen_ms[at] = 100.0 * at
        return at


def _opened(log: _Log, name: str, revision: int, value: int) -> bytes:
    said = msgspec.json.encode(Opening(revision, value))
    log.put(f"{name}/open", said)
    return said


def _three_items() -> _Log:
    log = _Log()
    for number in range(3):
        log.put(f"items/{number}")
    return log


def test_gate_that_opens_at_its_threshold_passes() -> None:
    log = _three_items()
    said = _opened(log, "gate", 4, 3)
    log.observations.journal.passages.append(Passage(b"gate", 4, said, 510.0))
    counts = gates.check_opening(log.observations, b"gate", b"items/", 3)
    assert counts["size gates opened at the very revision"] == 1


@pytest.mark.parametrize(("revision", "value", "why"), [(3, 3, "met at 4"), (4, 5, "there were")])
def test_a_gate_that_tells_a_lie_is_noticed(revision: int, value: int, why: str) -> None:
    log = _three_items()
    _opened(log, "gate", revision, value)
    with pytest.raises(Violation, match=why):
        gates.check_opening(log.observations, b"gate", b"items/", 3)


def test_passing_before_the_latch_or_without_one_is_noticed() -> None:
    log = _three_items()
    passages = log.observations.journal.passages
    passages.append(Passage(b"gate", 4, b"", 450.0))
    with pytest.raises(Violation, match="never opened"):
        gates.check_opening(log.observations, b"gate", b"items/", 3)
    passages[0] = Passage(b"gate", 4, _opened(log, "gate", 4, 3), 450.0)
    with pytest.raises(Violation, match="before KeyLifetime"):
        gates.check_opening(log.observations, b"gate", b"items/", 3)


def test_a_signal_nobody_gave_is_noticed() -> None:
    log = _Log()
    at = log.put("gate/signal", b"go")
    log.observations.journal.passages.append(Passage(gates.SIGNAL, at, b"go", 300.0))
    assert gates.check_signal(log.observations)["signals heard"] == 1
    log.observations.journal.passages.append(Passage(gates.SIGNAL, at + 1, b"go", 300.0))
    with pytest.raises(Violation, match="signal"):
        gates.check_signal(log.observations)


def test_an_item_taken_ahead_of_its_batch_is_noticed() -> None:
    log = _Log()
    first = log.put("batch/ready/1")
    log.put("batch/gate/open")
    second = log.put("batch/ready/2")
    items = QueueLog(b"batch/", came_at={"1": first, "2": second})
    items.claims["1", 5] = log.observations.events[first][0]
    assert gates.check_batches(log.observations, b"batch/gate/open", items) == 1
    items.claims["2", 6] = log.observations.events[second][0]
    with pytest.raises(Violation, match="batch: 2"):
        gates.check_batches(log.observations, b"batch/gate/open", items)


def test_a_gate_of_two_conditions_that_opened_after_one_is_noticed() -> None:
    log = _Log()
    for number in range(combined_gates.TARGET):
        log.put(f"parts of both/items/{number}")
    _opened(log, "both/gate", log.revision, combined_gates.TARGET)
    log.put("parts of both/signal")
    with pytest.raises(Violation, match="both: Met"):
        combined_gates.check_gate(log.observations)


def test_a_result_published_twice_or_received_wrongly_is_noticed() -> None:
    log = _Log()
    at = log.put("build/1/result", b"r")
    log.observations.journal.receipts.append(Receipt(b"build/1/result", b"r", at, 300.0))
    assert builds.check_builds(log.observations)["builds published"] == 1
    log.observations.journal.receipts.append(Receipt(b"build/1/result", b"other", at, 300.0))
    with pytest.raises(Violation, match="but published was"):
        builds.check_builds(log.observations)
    log.put("build/1/result", b"again")
    with pytest.raises(Violation, match="more than once"):
        builds.check_builds(log.observations)


@pytest.mark.parametrize(
    "shares", [{"m": ("a",)}, {"m": ("a", "b"), "n": ("b",)}, {"m": ("a", "b"), "n": ()}]
)
def test_incomplete_overlapping_or_unfair_partitioning_is_detected(
    shares: dict[str, tuple[str, ...]],
) -> None:
    log = _Log()
    log.put("parts/items/a")
    log.put("parts/items/b")
    log.observations.journal.shares.update({"m": {"a": b""}, "n": {"b": b""}})
    partitions.check_division(log.observations)
    log.observations.journal.shares.clear()
    log.observations.journal.shares.update(
        {member: dict.fromkeys(items, b"") for member, items in shares.items()}
    )
    with pytest.raises(Violation, match="division"):
        partitions.check_division(log.observations)


def test_a_list_of_members_that_never_was_is_noticed() -> None:
    log = _Log()
    ann, bob = log.put("group/ann", lease=1), log.put("group/bob", lease=1)
    log.observations.journal.listings.append(Listing(bob, (("ann", ann), ("bob", bob))))
    groups.check_group(log.observations)
    log.observations.journal.listings.append(Listing(ann, (("ann", ann), ("bob", bob))))
    with pytest.raises(Violation, match="group: Listing"):
        groups.check_group(log.observations)


def test_a_change_of_the_board_that_was_passed_over_or_repeated_is_noticed() -> None:
    log = _Log()
    notices = [("s", b"%d" % n, log.put("board/s", b"%d" % n), False) for n in range(3)]
    reading = Reading(began=1, batches=[(notices[0], notices[1]), (notices[2],)])
    log.observations.journal.readings.append(reading)
    assert boards.check_board(log.observations)["batches read"] == 2
    for wrong in ([(notices[0],), (notices[2],)], [(notices[0],), (notices[0], notices[1])]):
        reading.batches = list(wrong)
        with pytest.raises(Violation, match="board: after"):
            boards.check_board(log.observations)


def test_lost_or_duplicated_addition_is_detected() -> None:
    log = _Log()
    log.put("sum", b"1")
    log.put("sum", b"2")
    log.observations.journal.sums += [1, 2]
    boards.check_sum(log.observations)
    log.observations.journal.sums.append(2)
    with pytest.raises(Violation, match="the answers were"):
        boards.check_sum(log.observations)
    log.put("sum", b"2")
    with pytest.raises(Violation, match="the values were"):
        boards.check_sum(log.observations)


def test_an_item_in_line_before_its_time_is_noticed() -> None:
    log = _Log()
    for due_ms, is_early in ((300, False), (900, True)):
        item = f"{int(EPOCH_MS) + due_ms:016x}0001"
        log.put(f"late/later/{item}")
        log.put(f"late/ready/{item}")
        if is_early:
            with pytest.raises(Violation, match="before 900"):
                kinds.check_times(log.observations, b"late/")
        else:
            kinds.check_times(log.observations, b"late/")


def test_a_name_that_is_in_the_queue_twice_is_noticed() -> None:
    log = _Log()
    log.put("named/name/ann/1")
    log.delete("named/name/ann/1")
    log.put("named/name/ann/2")
    kinds.check_names(log.observations, 2, b"named/")
    log.put("named/name/ann/3")
    with pytest.raises(Violation, match="at once"):
        kinds.check_names(log.observations, 3, b"named/")


def test_a_barrier_passed_while_it_was_shut_is_noticed() -> None:
    log = _Log()
    log.put("barrier")
    log.delete("barrier")
    log.put("barrier")
    log.observations.journal.crossings += [Crossing(250.0, 310.0), Crossing(150.0, 180.0)]
    assert barriers.check_barrier(log.observations)["barrier: passed after waiting"] == 1
    log.observations.journal.crossings.append(Crossing(410.0, 500.0))
    with pytest.raises(Violation, match="while it was closed"):
        barriers.check_barrier(log.observations)


def test_instances_that_were_not_there_are_noticed() -> None:
    log = _Log()
    one, other = Instance("a:80"), Instance("b:80")
    first = log.put("services/shop/a:80", msgspec.json.encode(one))
    log.put("services/shop/b:80", msgspec.json.encode(other))
    journal = log.observations.journal
    journal.lookups += [Lookup(210.0, 290.0, (one,)), Lookup(210.0, 390.0, (one, other))]
    registries.check_service(log.observations)
    journal.lookups.append(Lookup(310.0, 390.0, (one,)))
    with pytest.raises(Violation, match="at no moment"):
        registries.check_service(log.observations)
    journal.lookups.clear()
    journal.spreads.append(Spread(Policy.ROUND_ROBIN, first, (other,), (other,), ()))
    with pytest.raises(Violation, match="there were"):
        registries.check_service(log.observations)


@pytest.mark.parametrize(
    ("policy", "good", "bad"),
    [
        (Policy.ROUND_ROBIN, "abab", "abbb"),
        (Policy.WEIGHTED, "abbb", "aaaaaaaaa"),
        (Policy.LEAST_BUSY, "abbb", "aaaa"),
        (Policy.ROUND_ROBIN, "ab", "abc"),
    ],
)
def test_calls_that_are_not_spread_as_the_policy_says_are_noticed(
    policy: Policy, good: str, bad: str
) -> None:
    able = (Instance("a"), Instance("b", 3))
    log = _Log()
    for instance in able:
        log.put(f"services/shop/{instance.address}", msgspec.json.encode(instance))
    for chosen in (good, bad):
        calls = tuple(
            (each, {name: chosen[:at].count(name) for name in "ab"})
            for at, each in enumerate(chosen)
        )
        log.observations.journal.spreads[:] = [Spread(policy, log.revision, able, able, calls)]
        with pytest.raises(Violation, match="balancer") if chosen == bad else nullcontext():
            registries.check_service(log.observations)


def test_missing_or_wrong_monitor_event_is_detected() -> None:
    log = _Log()
    came = log.put("machines/ann", b"1", lease=1)
    left = log.delete("machines/ann")
    seen = [
        KeyChange("ann", ChangeKind.CAME, b"1", came),
        KeyChange("ann", ChangeKind.LEFT, b"1", left),
    ]
    watched = Watched(1, (), seen, ended=True)
    log.observations.journal.watched.append(watched)
    assert monitors.check_sightings(log.observations)["monitor: left"] == 1
    wrong = KeyChange("ann", ChangeKind.VANISHED, b"1", left)
    for sightings in ([seen[0]], [seen[1]], [seen[0], wrong]):
        watched.sightings = sightings
        with pytest.raises(Violation, match="monitor: got"):
            monitors.check_sightings(log.observations)
    watched.overtaken = True
    for sightings in ([seen[0]], [seen[0], seen[0]]):
        watched.sightings = sightings
        with pytest.raises(Violation, match="monitor"):
            monitors.check_sightings(log.observations)


def test_a_setting_that_is_not_the_newest_good_one_is_noticed() -> None:
    log = _Log()
    good, bad = log.put("settings/limit", b"7"), log.put("settings/limit", b"many")
    followed = Followed(good, [Shown(good, 7, good, True), Shown(bad, 7, good, False)])
    log.observations.journal.followed.append(followed)
    configs.check_settings(log.observations)
    for shown in (Shown(bad, -1, bad, True), Shown(bad, 7, good, True), Shown(bad, 7, 1, False)):
        followed.shown[1] = shown
        with pytest.raises(Violation, match="settings"):
            configs.check_settings(log.observations)


def test_a_task_that_is_not_as_it_was_reported_is_noticed() -> None:
    log = _Log()
    at = log.put("tasks/t", msgspec.json.encode(Progress(3, 5)))
    log.observations.journal.glances.append(ProgressSample(at, {"t": Progress(3, 5)}))
    progress.check_reports(log.observations)
    log.observations.journal.glances.append(ProgressSample(at, {}))
    with pytest.raises(Violation, match="tasks"):
        progress.check_reports(log.observations)
