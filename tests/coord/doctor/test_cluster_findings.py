"""What a doctor makes of members: each rule with a case that is ill, and one that only looks so."""

from typing import Any

import pytest

from coord.doctor.cluster_facts import ClockReading, ClusterFacts
from coord.doctor.cluster_findings import cluster_findings
from coord.doctor.members import Member
from coord.protocol.requests import (
    Caller,
    CatchUpStatus,
    HashReply,
    MachineStatus,
    MemberState,
    MemberStatus,
    PeerStatus,
    StatusReply,
)
from coord.version import VERSION
from simulation.jobs.harness.samples import status

GIB = 2**30
HOUR_MS = 3_600_000


def _seen(*answers: StatusReply | str) -> tuple[Member, ...]:
    return tuple(
        Member(f"c{at}", error=each) if isinstance(each, str) else Member(f"c{at}", each)
        for at, each in enumerate(answers, 1)
    )


def _told(*answers: StatusReply | str, **facts: Any) -> list[str]:
    found = cluster_findings(_seen(*answers), ClusterFacts(**facts))
    return [f"{each.severity.value} {each.about}: {each.text}" for each in found]


def _three(**changes: Any) -> tuple[StatusReply, ...]:
    """Three members, the third with changes."""
    return status(1), status(2), status(3, **changes)


def _listed(name: str, role: str, **changes: Any) -> tuple[MemberState, ...]:
    node = 0 if role == "expected" else int(name[1:])
    return (MemberState(node, name, "p", "c", role, **changes),)


def _voters(count: int) -> tuple[MemberStatus, ...]:
    return tuple(MemberStatus(n, f"n{n}", f"p{n}", f"c{n}", True) for n in range(1, count + 1))


# --- who is there -------------------------------------------------------------------------------


def test_silent_member_is_reported_with_its_join_rejection() -> None:
    answer = "its data folder is empty: run `coord member replace n3`"
    caller = Caller("n3", "p3", 0, answer, True, 60_000, 12_000)
    listed = _listed("n3", "voter", silent_ms=180_000)
    first, _ = _told(status(1, callers=(caller,)), status(2), "timed out", listed=listed)
    assert first == (
        "error member c3: does not answer: timed out; this is n3, last contact with the leader:"
        " 3 min ago."
        f" It tried to join 12 s ago and was rejected: {answer}"
    )


@pytest.mark.parametrize(("silent_ms", "is_lost"), [(180_000, True), (-1, True), (100, False)])
def test_a_replacement_is_suggested_only_if_the_leader_has_no_contact(
    silent_ms: int, is_lost: bool
) -> None:
    listed = _listed("n3", "voter", silent_ms=silent_ms)
    first, *_ = _told(status(1), status(2), "timed out", listed=listed)
    assert ("coord member invite n3 HOST --replace" in first) is is_lost


def test_a_silent_member_whose_address_nobody_knows_is_reported_too() -> None:
    listed = _listed("n3", "voter", silent_ms=-1)
    assert "error member n3: is unreachable, last contact with the leader: never" in _told(
        status(1), status(2), listed=listed
    )


def test_member_reachable_only_by_peers_has_a_wrong_address() -> None:
    listed = _listed("n3", "voter", silent_ms=40)
    assert "check its client address" in _told(status(1), status(2), "no", listed=listed)[0]


def test_a_member_of_another_cluster_is_named_and_counts_for_nothing() -> None:
    told = _told(*_three(cluster=255, leader=9, term=80, commit_index=10**9))
    assert told[0].startswith("error member n3: n3 at c3 belongs to another cluster: its id is ff")
    assert told[1:] == [
        "warning cluster: n3 does not answer; if one more member is lost, the cluster cannot"
        " accept writes"
    ]


@pytest.mark.parametrize(
    ("listed", "expected"),
    [
        (_listed("n4", "expected", silent_ms=-1, since_ms=300_000),
         "warning member n4: has not started in 5 min: start it, or remove it:"
         " coord member remove n4"),
        (_listed("n4", "learner", silent_ms=5, since_ms=300_000),
         "warning member n4: has caught up, but has had no vote for 5 min: run coord member"
         " promote n4, which promotes it or explains why it cannot"),
        (_listed("n4", "learner", silent_ms=5, since_ms=300_000, behind=7),
         "warning member n4: has been catching up for 5 min, 7 log entries behind, and has no"
         " vote"),
    ],
)  # fmt: skip
def test_member_that_never_joins_or_never_votes_is_reported(
    listed: tuple[MemberState, ...], expected: str
) -> None:
    assert _told(*_three(), listed=listed) == [expected]


@pytest.mark.parametrize(
    "listed",
    [
        _listed("n4", "expected", silent_ms=-1, since_ms=5_000),
        _listed("n4", "learner", since_ms=5_000, behind=900),
        _listed("n4", "learner", since_ms=HOUR_MS, observer=True),
        _listed("n4", "learner"),
        _listed("n3", "voter", since_ms=HOUR_MS),
    ],
)
def test_new_member_or_observer_is_not_reported(listed: tuple[MemberState, ...]) -> None:
    assert _told(*_three(), listed=listed) == []


def test_a_newcomer_that_was_turned_away_is_reported_while_it_tries() -> None:
    caller = Caller("n9", "p9", 0, "start it with --join", True, 5_000, 1_000)
    (told,) = _told(status(1, callers=(caller,)), status(2), status(3))
    assert told == (
        "warning member n9: is not a member yet; it tried to join 1 s ago and was rejected: "
        "start it with --join"
    )
    gone = Caller("n9", "p9", 0, "start it with --join", True, HOUR_MS, HOUR_MS)
    let_in = Caller("n9", "p9", 0, "the change to be committed", False, 100, 10)
    assert _told(status(1, callers=(gone,)), status(2, callers=(let_in,)), status(3)) == []


# --- keeping up ---------------------------------------------------------------------------------


def _later(applied: int, **changes: Any) -> tuple[Member, ...]:
    busy = {"commit_index": 900, "applied_index": 900, "applied_time_ms": 60_000}
    third = {"commit_index": 900, "applied_index": applied, **changes}
    return _seen(status(1, **busy), status(2, **busy), status(3, **third))


def test_a_member_that_answers_and_applies_nothing_is_stuck() -> None:
    (told,) = _told(*_three(applied_index=60), later=_later(60))
    assert told.startswith("error member n3: is stuck, 840 log entries behind")
    assert "coord member replace n3" in told


def test_a_member_that_is_behind_for_seconds_lags() -> None:
    (told,) = _told(*_three(applied_index=60), later=_later(70, applied_time_ms=50_000))
    assert told == "warning member n3: is 830 log entries behind, about 10 s"


def test_a_member_that_catches_up_has_its_progress_and_the_time_left() -> None:
    later = _later(70, applied_time_ms=50_000, catch_up=CatchUpStatus(270, 830, 12_000))
    assert _told(*_three(applied_index=60), later=later) == [
        "warning member n3: is catching up: 24% of 1,100 log entries, about 12 s left"
    ]


def test_a_busy_member_that_has_what_there_was_is_fine() -> None:
    assert _told(*_three(applied_index=60), later=_later(100, applied_time_ms=1)) == []


def test_a_member_that_takes_in_a_snapshot_is_not_stuck() -> None:
    told = _told(*_three(applied_index=60), later=_later(60, installs_snapshot=True))
    assert told == [
        "note member n3: is installing a snapshot from the leader, 840 log entries behind"
    ]


def _hash(digest: bytes, applied: int = 7, revision: int = 5) -> HashReply:
    return HashReply(applied, revision, digest, 5)


def test_the_member_that_holds_something_else_has_diverged() -> None:
    hashes = {"n1": _hash(b"a"), "n2": _hash(b"a", 9, 6), "n3": _hash(b"b")}
    (told,) = _told(*_three(), hashes=hashes)
    assert told.startswith("error member n3: has diverged: its keys or values as of revision 5")
    assert "n1 and n2" in told
    assert "coord member replace n3" in told
    assert _told(*_three(), hashes=hashes | {"n3": _hash(b"a", 11, 9)}) == []


def test_neither_of_two_diverged_members_is_assumed_correct() -> None:
    (told,) = _told(*_three(), hashes={"n1": _hash(b"a"), "n2": _hash(b"b")})
    assert told.startswith(
        "error cluster: members have diverged: different keys or values on n1 than"
    )


def test_the_same_log_with_other_revisions_is_reported() -> None:
    (told,) = _told(*_three(), hashes={"n1": _hash(b"a"), "n2": _hash(b"a", revision=6)})
    assert told == "error cluster: members have different revisions for the same log: n1 5, n2 6"


def test_a_member_that_could_not_be_compared_is_a_note() -> None:
    assert _told(*_three(), unhashed={"n3": "request timed out"}) == [
        "note member n3: its data was not compared: request timed out"
    ]


def test_data_too_large_to_compare_gives_a_note() -> None:
    (told,) = _told(*_three(), keys_not_compared=5_000_000)
    assert told.startswith("note cluster: 5000000 keys were not compared")


# --- machines -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"short_of_space": (3,), "alarms": ("no space on member 3",)},
         "error member n3: is short of disk space: all members reject writes that add data until"
         " it has room again; free space on its disk, purge a queue, or delete keys"),
        ({"disk_free_bytes": 100 * 2**20, "disk_reserve_bytes": 64 * 2**20},
         "warning member n3: has 100 MiB of disk space left; below 64 MiB it refuses new data"),
        ({"disk_free_bytes": 7 * GIB, "disk_shrinks_bytes_s": GIB / 1000},
         "warning member n3: has 7,168 MiB of disk space left: enough for 1 h 56 min at the"
         " current rate"),
        ({"machine": MachineStatus(data_bytes=GIB, data_limit_bytes=GIB, memory_alarm=1)},
         "error member n3: refuses writes that need more memory. It holds 1,024 MiB of data, and"
         " the members' memory allows 1,024 MiB: start workers, delete keys, keep results for a"
         " shorter time, or give the members more memory"),
        ({"sync_ms": 256.0},
         "warning member n3: has a slow disk: half of the writes to its log take 128 ms or more;"
         " iostat -x 1 shows its load"),
    ],
)  # fmt: skip
def test_disk_problems_are_reported(changes: dict[str, Any], expected: str) -> None:
    assert _told(*_three(**changes)) == [expected]


def test_a_disk_with_room_that_shrinks_slowly_is_fine() -> None:
    room = {"disk_free_bytes": 500 * GIB, "disk_reserve_bytes": 64 * 2**20}
    assert _told(*_three(**room, disk_shrinks_bytes_s=1e6, sync_ms=8.0)) == []


def _clocks(*ahead_ms: float, within_ms: float = 1) -> dict[str, ClockReading]:
    return {f"n{at}": ClockReading(ms, within_ms) for at, ms in enumerate(ahead_ms, 1)}


def test_the_clock_that_differs_from_most_is_reported() -> None:
    assert _told(*_three(), clocks=_clocks(3, 12_000, -2)) == [
        "warning member n2: its clock is 12 s ahead of the others"
    ]
    assert _told(*_three(), clocks=_clocks(9_000, 9_010, 9_020)) == [
        "warning this machine: its clock is 9 s behind the members' clocks"
    ]


def test_a_slow_answer_is_no_wrong_clock() -> None:
    assert _told(*_three(), clocks=_clocks(2_500, 0, 0, within_ms=1_000)) == []


def test_versions_in_a_rolling_update_are_a_note_with_what_is_left_to_do() -> None:
    told = _told(*_three(version="0.9.0"))
    assert told == [
        f"note versions: members and this program have different versions: 0.9.0 on n3,"
        f" {VERSION} on n1 and n2 and"
        f" here {VERSION}; still to be updated: n3"
    ]
    newer = _told(*_three(version="99.10.0"))
    assert newer[0].endswith("still to be updated: n1 and n2 and this program")


# --- what may be lost ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("voters", "answering", "expected"),
    [
        (3, 3, []),
        (5, 5, []),
        (1, 1, ["note cluster: with 1 voter the cluster cannot survive the loss of any member"]),
        (2, 2, ["note cluster: with 2 voters the cluster cannot survive the loss of any member"]),
        (4, 4, ["note cluster: the cluster survives the loss of any 1 of n1, n2, n3 and n4: 3"
         " voters would tolerate as many failures, so add one or remove one"]),
        (5, 4, ["note cluster: n5 does not answer; the cluster survives the loss of any 1 of n1,"
                " n2, n3 and n4"]),
        (5, 3, ["warning cluster: n4 and n5 do not answer; if one more member is lost, the"
         " cluster cannot accept writes"]),
        (5, 2, ["error cluster: 2 of 5 voters answer; 3 are needed: start n3, n4 and n5"]),
    ],
)  # fmt: skip
def test_fault_tolerance_is_summarized_in_a_sentence(
    voters: int, answering: int, expected: list[str]
) -> None:
    members = _voters(voters)
    answers = [status(node, members=members) for node in range(1, answering + 1)]
    assert _told(*answers) == expected


def test_a_snapshot_transfer_shows_its_progress() -> None:
    sizes = {"snapshot_bytes": 30_000_000, "snapshot_sent_bytes": 7_500_000, "snapshot_ms": 10_000}
    listed = _listed("n3", "learner", receives_snapshot=True, since_ms=HOUR_MS, **sizes)
    assert _told(*_three(applied_index=60), later=_later(60), listed=listed) == [
        "note member n3: is receiving a snapshot: 25% of 28.6 MiB at 6.0 Mbit/s, about 30 s left"
    ]


@pytest.mark.parametrize(
    "symptom", [{"sync_ms": 512.0}, {"peers": (PeerStatus(1, 5, resent_share=0.2),)}]
)
def test_a_lack_of_cpu_is_not_blamed_on_disks_or_cables(symptom: dict[str, Any]) -> None:
    (told,) = _told(*_three(machine=MachineStatus(cpu_wait_share=0.8), **symptom))
    assert told.startswith("warning member n3: lacks CPU time")


@pytest.mark.parametrize(
    ("days", "told"),
    [
        (15, ""),
        (3, "warning member n3: a certificate in n3.crt expires in 3"),
        (1, "error member n3: a certificate in n3.crt expires in"),
        (-1, "error member n3: a certificate in n3.crt expired"),
        (-100, "error member n3: cannot read n3.crt"),
    ],
)
def test_a_certificate_is_named_before_it_expires(days: int, told: str) -> None:
    now_ms = 100 * 24 * HOUR_MS
    files = (("n3.crt", now_ms + days * 24 * HOUR_MS),)
    found = _told(*_three(unix_ms=now_ms, certificates=files))
    assert [each[: len(told)] for each in found] == ([told] if told else [])


def test_a_disk_without_room_for_a_second_copy_is_reported_early() -> None:
    assert _told(*_three(disk_free_bytes=5 * GIB, disk_used_bytes=4 * GIB)) == []
    (early,) = _told(*_three(disk_free_bytes=4 * GIB, disk_used_bytes=5 * GIB))
    assert early.startswith("warning member n3")
    assert "second copy" in early
    machine = MachineStatus(snapshot_lacks_bytes=GIB)
    members = _three(machine=machine, applied_index=1, installs_snapshot=True)
    (late,) = _told(*members, later=_seen(*members))
    assert late.startswith("error member n3: cannot catch up")
    assert "coord member replace n3" in late
    offered = _listed("n3", "voter", receives_snapshot=True, snapshot_bytes=2 * GIB)
    assert _told(*members, later=_seen(*members), listed=offered) == [late]
