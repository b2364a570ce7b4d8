"""Does the campaign find what it is for? Mistakes are planted in recipes, and it must object.

The number of seeds is several times what the first finding took.
"""

import asyncio
import contextlib
import re
from typing import Any

import attrs
import pytest

import coord.client.sans_io.leases
import coord.recipes.barrier
import coord.recipes.config
import coord.recipes.election
import coord.recipes.gates.awaited
import coord.recipes.gates.gate
import coord.recipes.lock
import coord.recipes.multilock
import coord.recipes.partitioner
import coord.recipes.parts.claims
import coord.recipes.parts.line
import coord.recipes.rwlock
import coord.recipes.semaphore
from coord.client import ops
from coord.errors import HistoryCompacted, MaybeDone
from coord.protocol.requests import Compare
from coord.recipes.balancer import Balancer
from coord.recipes.builds.publications import Content
from coord.recipes.builds.status import Status
from coord.recipes.builds.versions import Versions
from coord.recipes.gates.admission import Admission
from coord.recipes.monitor import ChangeKind, Monitor
from coord.recipes.partitioner import Partitioner
from coord.recipes.partitions.held_item import HeldItem
from coord.recipes.parts.hold import Hold, Holds
from coord.recipes.parts.interfaces import KeptLease, KeyStore
from coord.recipes.parts.line import Place
from coord.recipes.parts.listing import Listing
from coord.recipes.progress import Reporter
from coord.recipes.queue import Claimed, Queue
from coord.recipes.registry import Instance
from coord.recipes.services import health
from coord.recipes.services.registration import Registration
from coord.recipes.view import View
from simulation.recipes import holders, queues
from simulation.recipes.actor import Actor
from simulation.recipes.campaign import parts_named, run_seed
from tests.seeds import find_seed


def _failure(seed: int, name: str, without: str = "") -> str:
    """Run one part, without one of its programs."""
    (part,) = parts_named([name])
    programs = tuple(program for program in part.programs if program[0] != without)
    return run_seed(seed, (attrs.evolve(part, programs=programs),)).failure


def _notices(said: str, name: str, seeds: int, without: str = "") -> None:
    find_seed(range(seeds), lambda seed: re.search(said, _failure(seed, name, without)), name)


def _nothing_to_compare(_: object) -> Compare:
    return ops.missing("nobody ever writes this")


def _no_judgement(*_: object) -> dict[str, int]:
    return {}


async def _at_once(*_: object) -> None:
    """Stand in for a wait."""


def test_a_lock_that_does_not_wait_for_its_turn_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(coord.recipes.lock, "wait_in_line", _at_once)
    _notices("lock: Tenure", "lock", 10)


@pytest.mark.campaign
def test_writer_concurrent_with_readers_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coord.recipes.rwlock, "wait_in_line", _at_once)
    _notices("rw: Tenure", "rw", 10)


@pytest.mark.campaign
def test_one_permit_too_many_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    class Generous(coord.recipes.semaphore.Semaphore):
        async def _take(self, *args: Any, **options: Any) -> Any:
            await self._agree()
            self.limit = 3
            return await super()._take(*args, **options)

    monkeypatch.setattr("simulation.recipes.holders.Semaphore", Generous)
    _notices("sem: ", "sem", 10)


async def _take_while_others_leave(
    actor: Actor, resource: holders.Resource, session: KeptLease
) -> Any:
    """Give up several waits at once, and wait again as soon as the first of them has ended."""
    waits = [asyncio.ensure_future(resource.acquire(session, timeout=None)) for _ in range(8)]
    try:
        await asyncio.sleep(0)
    finally:
        for wait in waits:
            wait.cancel()
    await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    return await resource.acquire(session, timeout=None)


@pytest.mark.campaign
@pytest.mark.parametrize("part", ["lock", "rw"])
def test_a_hold_taken_away_by_waits_given_up_before_is_noticed(
    part: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def forget(self: Holds, session: KeptLease, key: bytes, share: Any) -> None:
        """Forget who uses a place while others are still on their way out of it."""
        if not share.users:
            self._shares(session).pop(key, None)

    # With the usual mix of waits, hundreds of seeds can pass before one shows it.
    monkeypatch.setattr(holders, "_acquire", _take_while_others_leave)
    assert not _failure(0, part)
    monkeypatch.setattr(Holds, "_forget", forget)
    _notices("but it ended at", part, 60)


@pytest.mark.campaign
def test_locks_taken_together_in_any_order_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    class Unordered(coord.recipes.multilock.MultiLock):
        def __init__(self, client: KeyStore, names: list[str], value: str) -> None:
            super().__init__(client, names, value)
            self._locks = [coord.recipes.lock.Lock(client, name, value) for name in names]

    monkeypatch.setattr("simulation.recipes.holders.MultiLock", Unordered)
    _notices("liveness", "several", 20)


def test_a_barrier_that_lets_in_before_all_are_there_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class Hasty(coord.recipes.barrier.DoubleBarrier):
        def __init__(self, client: KeyStore, name: str, participants: int) -> None:
            super().__init__(client, name, participants - 1)

    monkeypatch.setattr("simulation.recipes.double_barriers.DoubleBarrier", Hasty)
    _notices("but inside were", "meeting", 10)


@pytest.mark.campaign
def test_leadership_lost_to_an_abandoned_campaign_is_detected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def keep(self: Holds, session: KeptLease, hold: Hold) -> None:
        """Let whoever gives up last take the place along."""
        self.forget(session, hold.key)

    monkeypatch.setattr(Holds, "keep", keep)
    # Latches keep their places: beside them there are too few campaigns that are given up.
    _notices("but it ended at", "office", 30, without="stand")


@pytest.mark.campaign
def test_a_wait_that_may_miss_what_it_waits_for_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def from_now(client: KeyStore, key: bytes, *_: object) -> None:
        with contextlib.suppress(HistoryCompacted):  # the caller looks again; that is not the bug
            async with client.watch(key) as watch:
                async for _batch in watch:
                    return

    monkeypatch.setattr(coord.recipes.parts.line, "until_gone", from_now)
    _notices("liveness", "lock", 60)  # one seed in six shows it


def test_writes_without_the_guard_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Place, "guard", _nothing_to_compare)
    _notices("lock: ", "lock", 20)


@pytest.mark.campaign
def test_a_session_believed_in_too_long_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    renewed = coord.client.sans_io.leases.LeaseKeeper.renewed

    def believe(self: Any, kept: Any, sent_ms: float, ttl_ms: float) -> None:
        renewed(self, kept, sent_ms + 500.0, ttl_ms)

    monkeypatch.setattr(coord.client.sans_io.leases.LeaseKeeper, "renewed", believe)
    _notices("session", "lock", 30)


@pytest.mark.campaign
def test_a_completion_by_a_former_holder_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Claimed, "guard", _nothing_to_compare)
    _notices("queue: ", "queue", 20)


@pytest.mark.campaign
def test_a_put_repeated_in_doubt_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    put = Queue.put

    async def insist(self: Queue, *args: Any, **options: Any) -> str:
        while True:
            try:
                return await put(self, *args, **options)
            except MaybeDone:
                continue

    monkeypatch.setattr(Queue, "put", insist)
    _notices("queue: ", "queue", 30)


@pytest.mark.campaign
def test_claims_nobody_knows_of_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def nothing(_: object) -> list[object]:
        return []

    monkeypatch.setattr(coord.recipes.parts.claims.Claimer, "_unnoticed", nothing)
    _notices("liveness", "queue", 75)  # one seed in four shows it


@pytest.mark.campaign
def test_taking_from_a_queue_that_is_shut_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coord.recipes.gates.gate.SizeGate, "guard", _nothing_to_compare)
    _notices("gated queue: taken", "gated queue", 10)


def test_a_gate_that_opens_too_soon_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    class Hasty(coord.recipes.gates.gate.SizeGate):
        def __init__(self, client: KeyStore, name: bytes, items: bytes, target: int) -> None:
            super().__init__(client, name, items, target - 2)

    monkeypatch.setattr("simulation.recipes.gates.SizeGate", Hasty)
    _notices("gate: ", "size gate", 10)


def test_a_result_published_twice_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def replace(self: Versions, old: object, new: Content, *_: object, **__: int) -> object:
        await self.client.put(self.key, new.value)
        return await self.published(0)

    monkeypatch.setattr(Versions, "replace", replace)
    monkeypatch.setattr(coord.recipes.election, "wait_in_line", _at_once)
    monkeypatch.setattr("simulation.recipes.builds.check_holders", _no_judgement)
    _notices("build: published more than once", "build", 10)


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("name", "planted", "said"),
    [
        ("is_given_up", False, "too many crashes"),
        ("pause_s", 0.0, "in its pause"),
        ("trouble", lambda *_: "", "no error at"),
    ],
    ids=["bound", "pause", "error"],
)
def test_a_build_without_its_bound_pause_or_error_is_noticed(
    monkeypatch: pytest.MonkeyPatch, name: str, planted: object, said: str
) -> None:
    monkeypatch.setattr(Status, name, planted)
    _notices(said, "followed build", 20)


@pytest.mark.campaign
def test_two_leaders_at_once_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coord.recipes.election, "wait_in_line", _at_once)
    _notices("its turn", "build", 10)
    _notices("its turn", "office", 10)


@pytest.mark.campaign
def test_work_begun_before_it_is_free_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def stop(self: HeldItem) -> None:
        self.is_stopping = True
        asyncio.get_running_loop().call_later(0.2, self._interrupt)

    monkeypatch.setattr(HeldItem, "stop", stop)
    monkeypatch.setattr(HeldItem, "has_ended", property(lambda self: self.is_stopping))
    _notices("parts: Tenure", "division", 20)


def _raise_any_error(self: Partitioner, _view: object) -> None:
    if self._last_error is not None:
        raise coord.recipes.partitioner._WorkFailed(self._last_error)


def _ignore(*_: object) -> None:
    """Stand in for a step that is forgotten."""


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("owner", "name", "planted", "said"),
    [
        (Partitioner, "_check_health", _raise_any_error, "_Unreachable"),
        (Partitioner, "_needs_report", _ignore, "liveness"),
        (HeldItem, "follow", _ignore, "but its work uses"),
        (HeldItem, "_note_put", _ignore, "restarted by its own cursor"),
    ],
    ids=["ends on a bad item", "no report", "old value", "own cursor"],
)
def test_a_partitioner_that_mishandles_failures_or_values_is_noticed(
    monkeypatch: pytest.MonkeyPatch, owner: type, name: str, planted: object, said: str
) -> None:
    monkeypatch.setattr(owner, name, planted)
    _notices(said, "division", 20)


async def _nothing_awaited(*_: object) -> list[object]:
    return []


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("owner", "name", "planted", "said"),
    [
        (Admission, "guards", lambda _: (), "while it was shut"),
        (Admission, "_awaited_by", _nothing_awaited, "overtook"),
        (coord.recipes.gates.awaited, "_PLACES", ("ready", "dead"), "overtook"),
        (Admission, "refresh", _at_once, "liveness"),
    ],
    ids=["not bound", "not awaited", "only ordered", "not polled"],
)
def test_a_consumer_that_mishandles_the_stored_gate_is_noticed(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, planted: object, said: str
) -> None:
    monkeypatch.setattr(queues, "POLLING_SHARE", 1.0 if name == "refresh" else 0.5)
    monkeypatch.setattr(owner, name, planted)
    _notices(said, "stored gate", 20)


@pytest.mark.campaign
def test_a_copy_that_skips_changes_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    take = Listing.take
    monkeypatch.setattr(Listing, "take", lambda self, events: take(self, events[:1]))
    _notices("group: Listing|liveness", "group", 10)


def test_passing_a_barrier_that_is_shut_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coord.recipes.barrier, "until_gone", _at_once)
    _notices("while it was closed", "barrier", 5)


@pytest.mark.campaign
def test_a_list_of_instances_that_keeps_those_who_left_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    take = Listing.take

    def keep(self: Listing[Any], events: Any) -> None:
        take(self, [event for event in events if event.kv.version])

    monkeypatch.setattr(Listing, "take", keep)
    _notices("registry: |liveness", "service", 5)


async def _forever(*_: object) -> None:
    await asyncio.Future()


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("name", "planted", "said"),
    [
        ("_needs", lambda self, _: self._is_in_outage, "is older than"),
        ("_why_stale", lambda _: None, "has no error"),
    ],
    ids=["prefers an older member", "hides the outage"],
)
def test_a_wrong_start_without_a_quorum_is_noticed(
    monkeypatch: pytest.MonkeyPatch, name: str, planted: object, said: str
) -> None:
    monkeypatch.setattr(View, name, planted)
    _notices(f"stale start: .*{said}", "stale start", 20)


@pytest.mark.campaign
def test_a_view_that_never_catches_up_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    follow = View._follow

    async def follow_unless_started(self: View) -> None:
        await (_forever() if self._is_in_outage and self._mirror.revision else follow(self))

    monkeypatch.setattr(View, "_follow", follow_unless_started)
    _notices("liveness: .*restart", "stale start", 20)


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("owner", "name", "planted", "said"),
    [
        (health, "FAILURES_MAX", 1, "health: .* no check kept failing"),
        (Registration, "_is_passing", False, "health: 1 of"),
        (Registration, "_hand_over", _at_once, "hand-over: .*REVOKED"),
        (Registration, "_until_late", _forever, "hand-over: .*EXPIRED"),
    ],
    ids=["unhealthy too soon", "ignores a passing worker", "exits with the key", "no takeover"],
)
def test_a_worker_that_mishandles_its_shared_instance_is_noticed(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, planted: object, said: str
) -> None:
    monkeypatch.setattr(owner, name, planted)
    _notices(said, "shared instance", 20)


def test_balancer_that_keeps_stale_credit_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    def choose(self: Balancer, able: tuple[Instance, ...]) -> Instance:
        for each in able:
            self._credit[each.address] = self._credit.get(each.address, 0) + each.weight
        chosen = max(able, key=lambda each: self._credit[each.address])
        self._credit[chosen.address] -= sum(each.weight for each in able)
        return chosen

    monkeypatch.setattr(Balancer, "_next_by_weight", choose)
    _notices("balancer: ", "service", 5)


@pytest.mark.campaign
def test_a_monitor_that_takes_a_death_for_a_leave_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    tell = Monitor._dispatch

    def told(self: Monitor, key: bytes, what: ChangeKind, value: bytes, revision: int) -> None:
        tell(self, key, ChangeKind.LEFT if what is ChangeKind.VANISHED else what, value, revision)

    monkeypatch.setattr(Monitor, "_dispatch", told)
    _notices("monitor: got", "monitor", 10)


def test_a_bad_setting_that_replaces_a_good_one_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    parse = coord.recipes.config.parse

    def forgive(raw: bytes, *how: Any) -> Any:
        return -1 if raw == b"many" else parse(raw, *how)

    monkeypatch.setattr(coord.recipes.config, "parse", forgive)
    _notices("settings: ", "settings", 5)


@pytest.mark.campaign
def test_a_report_lost_behind_the_one_before_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def send(self: Reporter, session: Any) -> None:
        if steps := self._take(list(self._unsent), session.lease):
            await self._client.txn(success=steps.values())
        for key in steps:  # also where it was reported on anew meanwhile
            self._unsent.pop(key, None)

    monkeypatch.setattr(Reporter, "_send", send)
    _notices("liveness", "progress", 5)
