"""Does the simulator find what it is for? Mistakes are planted, and it must notice each.

Every one of these was made by some system in earnest. The number of seeds is several times what
the first finding took.
"""

import re
from collections.abc import Callable
from typing import Any

import pytest

import coord.client.sans_io.leases
import coord.client.sans_io.packets
import coord.node.clients.streams
import coord.node.log.reads
import coord.raft.leader
import coord.raft.promises
import coord.raft.quorum
import coord.raft.reads
import coord.raft.state
import coord.store.dedup
import coord.store.mvcc.leases
import simulation.cluster.machines.disk
import simulation.cluster.machines.storage
from coord.protocol.ids import LogIndex
from coord.raft.messages import Membership, Message, Written
from simulation.cluster.campaign import Outcome, run_seed
from simulation.cluster.faults import LEADER, Closure, Fault, Flap, Requests, Swarm
from simulation.cluster.raft_campaign import run_raft_seed
from simulation.cluster.violation import Violation
from simulation.cluster.world import World
from tests.seeds import find_seed


def _notices(run: Callable[[int], Outcome], seeds: int, said: str = ".", first: int = 0) -> None:
    find_seed(range(first, first + seeds), lambda seed: re.search(said, run(seed).failure))


def _whole(seed: int) -> Outcome:
    return run_seed(seed, packs=False, kind="long")


def _rough(seed: int) -> Outcome:
    return run_raft_seed(seed, rough=True)


def test_votes_sent_before_they_are_durable_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    always = property(lambda _: True)
    monkeypatch.setattr(coord.raft.promises.Promises, "is_hard_durable", always)
    _notices(_rough, 5, "vote that is not durable")


def test_entries_acknowledged_before_they_are_durable_are_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def send(self: coord.raft.state.State, message: Message, _index: int) -> None:
        self.send(message)

    monkeypatch.setattr(coord.raft.state.State, "send_when_durable", send)
    _notices(_rough, 5, "match that is not durable")


@pytest.mark.campaign
@pytest.mark.timeout(1200)
def test_a_disk_that_says_durable_before_it_is_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    storage = simulation.cluster.machines.storage.SimulatedStorage
    write = storage.write

    def hasty(self: Any, asked: Any) -> None:
        write(self, asked)
        self._answers.append(Written(asked.ticket))

    monkeypatch.setattr(storage, "write", hasty)
    _notices(_whole, 120, "recovered")


def test_a_sync_left_out_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def sync(self: Any) -> None:
        self._disk.enter("sync", self._name, self._life)

    monkeypatch.setattr(simulation.cluster.machines.disk.SimulatedFile, "sync", sync)
    _notices(_whole, 20)


def test_a_repeated_write_applied_again_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coord.store.dedup.Writer, "answer", lambda _self, _number: None)
    _notices(_whole, 20)


def test_a_snapshot_that_forgets_writers_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    restored = coord.store.dedup.Writers.restored
    monkeypatch.setattr(coord.store.dedup.Writers, "restored", lambda _states: restored([]))
    _notices(_whole, 20)


def test_a_renewal_without_effect_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def renew(self: Any, lease_id: int, _now_ms: int) -> int:
        lease = self.table.get(lease_id)
        return lease.ttl_ms if lease else 0

    monkeypatch.setattr(coord.store.mvcc.leases.Leases, "renew", renew)
    _notices(_whole, 20)


def test_a_read_served_before_its_index_is_applied_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ready = coord.node.log.reads.Reads.ready
    monkeypatch.setattr(
        coord.node.log.reads.Reads, "ready", lambda self, _applied: ready(self, LogIndex(1 << 60))
    )
    _notices(_whole, 20, "real time")


def test_a_client_that_says_not_done_when_it_cannot_know_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    never = property(lambda _: False)
    monkeypatch.setattr(coord.client.sans_io.packets.Packet, "maybe_done", never)
    _notices(_whole, 20, "not done")


def test_a_client_that_trusts_its_lease_for_twice_its_time_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    renewed = coord.client.sans_io.leases.LeaseKeeper.renewed

    def late(self: Any, kept: Any, sent_ms: float, ttl_ms: float) -> None:
        renewed(self, kept, sent_ms, ttl_ms)
        kept.ends_ms += ttl_ms

    monkeypatch.setattr(coord.client.sans_io.leases.LeaseKeeper, "renewed", late)
    _notices(run_seed, 500, "session", first=9_000_190)


def test_a_watch_that_skips_a_revision_when_it_falls_behind_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    streams = coord.node.clients.streams.Streams
    fall_behind = streams._fall_behind

    def skip(self: Any, route: bytes, watches: list[int], first: int) -> None:
        fall_behind(self, route, watches, first + 1)

    monkeypatch.setattr(streams, "_fall_behind", skip)
    _notices(_whole, 30, "reliable")


@pytest.mark.timeout(1200)
def test_commit_by_counting_entries_of_older_terms_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Figure 8 of the paper."""

    def maybe_commit(self: coord.raft.leader.Leader) -> bool:
        state = self._state
        log = state.log
        index = coord.raft.quorum.commit_index(state.members.current, self._matches)
        if index > log.commit:
            self._uncommitted_bytes -= log.payload_bytes(log.commit + 1, index)
            log.commit_to(index)
            self._replication.send_commit()
            self._advance_reads()
        return True

    monkeypatch.setattr(coord.raft.leader.Leader, "_maybe_commit", maybe_commit)
    said = "leader completeness|has committed"
    _notices(lambda seed: run_raft_seed(seed, trickle=True), 1_500, said)


def test_reads_without_a_proof_of_leadership_are_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def proven(
        self: coord.raft.reads.ReadRounds, _members: Membership
    ) -> tuple[int, list[tuple[int, int]]]:
        askers, self._flying = self._flying, []
        return (self._index, askers) if askers else (0, [])

    monkeypatch.setattr(coord.raft.reads.ReadRounds, "take_proven", proven)
    find_seed(range(20), lambda seed: "real time" in _failure_with_two_leaders(seed))


def _failure_with_two_leaders(seed: int) -> str:
    """A leader that looks dead is replaced long before it steps down, and still has clients."""
    swarm = Swarm(fault_ms=1_400.0, keys=2, requests=Requests.REGISTERS, reports_exits=True)
    try:
        World(seed, swarm).run((Fault(800.0, Flap(Closure.DISGUISE, LEADER, 800.0, seed)),))
    except Violation as violation:
        return str(violation)
    return ""


def test_a_watch_from_now_that_starts_without_a_read_index_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    streams = coord.node.clients.streams.Streams
    create = streams.create

    def create_and_start(self: Any, route: bytes, request: Any, store: Any, now_ms: float) -> None:
        create(self, route, request, store, now_ms)
        self.start_after(route, request, store.applied_index, store)

    monkeypatch.setattr(streams, "create", create_and_start)
    _notices(_whole, 40, "from now on")
