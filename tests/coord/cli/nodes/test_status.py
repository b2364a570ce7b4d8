"""`coord status` and `coord transfer-leader`."""

import json
from typing import Any

import msgspec
import pytest

from coord.errors import ErrorCode, error_from
from coord.protocol.requests import (
    MachineStatus,
    MemberStatus,
    PeerStatus,
    RangeReply,
    StatusReply,
    TransferReply,
)

MEMBERS = tuple(
    MemberStatus(number, f"n{number}", f"tcp://p:{number}", f"tcp://c:{number}", True)
    for number in (1, 2)
)
REPLY = StatusReply(
    cluster=7,
    node=1,
    name="n1",
    role="leader",
    leader=1,
    term=3,
    commit_index=10,
    applied_index=9,
    revision=5,
    compact_revision=0,
    keys=4,
    leases=2,
    watches=1,
    cluster_time_ms=1234,
    alarms=("n2: no space",),
    members=MEMBERS,
    version="0.1.0",
)


def test_status_shows_a_row_for_every_member(coord_command: Any) -> None:
    result = coord_command("status", statuses={"tcp://c:1": REPLY, "tcp://c:2": REPLY})
    assert result.exit_code == 0
    assert "tcp://c:1" in result.stdout
    assert "leader" in result.stdout
    assert "n2: no space" in result.stdout


def test_status_says_which_member_is_silent_and_ends_with_unavailable(coord_command: Any) -> None:
    silent = error_from(ErrorCode.TIMED_OUT)
    answers = {"tcp://c:2": silent, "tcp://c:1": REPLY}
    result = coord_command("status", "-w", "simple", statuses=answers)
    assert result.exit_code == 4
    first, second = result.stdout.splitlines()
    assert first.startswith("tcp://c:1, n1, 1, leader, n1, 3, 5, 10, 9, 4, 2, 1")
    assert second.startswith("tcp://c:2, request timed out")


def test_status_passes_its_timeout_to_the_client(coord_command: Any) -> None:
    coord_command("status", statuses={})
    coord_command("status", "--timeout", "0.5")
    options = [options for _, _, options in coord_command.client.calls]
    assert options == [{"timeout": None}, {"timeout": 0.5}]


def test_status_as_json_has_etcdctls_shape(coord_command: Any) -> None:
    answers = {"tcp://c:1": REPLY, "tcp://c:2": error_from(ErrorCode.TIMED_OUT)}
    result = coord_command("status", "-w", "json", statuses=answers)
    first, second = json.loads(result.stdout)
    assert first["Endpoint"] == "tcp://c:1"
    assert first["Status"]["header"]["raft_term"] == 3
    assert first["Status"]["leader"] == 1
    assert first["Status"]["members"][1]["clientURLs"] == ["tcp://c:2"]
    assert second == {"Endpoint": "tcp://c:2", "Error": "request timed out"}


def test_leadership_goes_to_the_member_that_was_named(coord_command: Any) -> None:
    result = coord_command("transfer-leader", "n2", status=REPLY, transfer_leader=TransferReply(2))
    assert result.stdout == "transferring leadership to n2\n"
    assert coord_command.client.calls[-1] == ("transfer_leader", (2,), {})


def test_without_a_name_the_leader_chooses(coord_command: Any) -> None:
    result = coord_command(
        "transfer-leader", "-w", "json", status=REPLY, transfer_leader=TransferReply(2)
    )
    assert json.loads(result.stdout) == {"target": 2, "name": "n2"}
    assert coord_command.client.calls[-1] == ("transfer_leader", (0,), {})


def test_an_unknown_member_is_misuse_and_the_known_ones_are_named(coord_command: Any) -> None:
    result = coord_command("transfer-leader", "n9", status=REPLY)
    assert result.exit_code == 2
    assert result.stderr == "coord: invalid option: no member 'n9'; the members are n1, n2\n"


def test_a_member_may_be_named_by_its_id(coord_command: Any) -> None:
    coord_command("transfer-leader", "2", status=REPLY, transfer_leader=TransferReply(2))
    assert coord_command.client.calls[-1] == ("transfer_leader", (2,), {})


@pytest.mark.parametrize(
    ("args", "said"),
    [
        (["status", "extra"], "unexpected extra argument"),
        (["status", "-w", "xml"], "'xml' is not one of"),
        (["transfer-leader", "n1", "n2"], "unexpected extra argument"),
        (["transfer-leader", "--nonsense"], "No such option"),
        (["version", "extra"], "unexpected extra argument"),
        (["version", "-w", "xml"], "'xml' is not one of"),
    ],
)
def test_bad_input_is_a_one_line_usage_error(
    coord_command: Any, args: list[str], said: str
) -> None:
    result = coord_command(*args)
    assert result.exit_code == 2
    assert said in result.stderr
    assert result.stderr.count("\n") == 1
    assert coord_command.client.calls == []


def test_status_names_a_node_of_another_cluster(coord_command: Any) -> None:
    other = msgspec.structs.replace(REPLY, cluster=8, name="n2")
    answers = {"tcp://c:1": REPLY, "tcp://c:2": other}
    result = coord_command("status", "-w", "json", statuses=answers)
    assert "n2 at tcp://c:2 belongs to another cluster" in result.stderr
    json.loads(result.stdout)


def test_json_omits_fields_that_a_member_does_not_report(coord_command: Any) -> None:
    new = msgspec.structs.replace(REPLY, unix_ms=5, disk_free_bytes=9)
    result = coord_command("status", "-w", "json", statuses={"a": REPLY, "b": new})
    old, told = (each["Status"] for each in json.loads(result.stdout))
    assert "unixMs" not in old
    assert (told["unixMs"], told["diskFreeBytes"]) == (5, 9)


def test_status_reports_an_unreachable_member_and_its_connected_peers(coord_command: Any) -> None:
    follower = msgspec.structs.replace(
        REPLY, node=2, name="n2", role="follower", peers=(PeerStatus(1, 300),)
    )
    answers = {"tcp://c:1": error_from(ErrorCode.TIMED_OUT), "tcp://c:2": follower}
    result = coord_command("status", statuses=answers)
    assert result.exit_code == 4
    told = "tcp://c:1 cannot be reached from here: n1 leads, and n2 hears it\n"
    assert result.stderr == told


def test_status_and_health_warn_of_a_slow_disk_and_name_it(coord_command: Any) -> None:
    machine = MachineStatus("/data/n1", slow_disk_ms=25_000)
    slow = msgspec.structs.replace(
        REPLY, alarms=(), members=MEMBERS[:1], sync_ms=1024.0, machine=machine
    )
    warning = (
        "warning: n1 has had a slow disk for 25 s: half of the writes to its log in /data/n1 take"
        " 512 ms or more; iostat -x 1 shows its load\n"
    )
    told = coord_command("status", statuses={"tcp://c:1": slow})
    assert (told.exit_code, told.stderr) == (0, warning)
    asked = coord_command("health", "--endpoints", "c:1", get=RangeReply(5), status=slow)
    assert (asked.exit_code, asked.stderr) == (0, warning)
    written = coord_command("health", "--endpoints", "c:1", "-w", "json")
    assert json.loads(written.stdout)[0]["warnings"] == [warning.removeprefix("warning: ").strip()]


def test_health_says_that_a_member_is_alone(coord_command: Any) -> None:
    alone = msgspec.structs.replace(
        REPLY, leader=0, role="follower", peers=(PeerStatus(2, 70_000),), standing_ms=69_000
    )
    refused = error_from(ErrorCode.NO_LEADER)
    result = coord_command("health", "--endpoints", "c:1", get=refused, status=alone)
    assert result.exit_code == 4
    assert (
        "n1 has had no leader for 1 min 9 s and has no contact with any other member"
        in result.stderr
    )


def test_members_are_listed_as_the_others_know_them_if_the_leader_is_out_of_reach(
    coord_command: Any,
) -> None:
    late = error_from(ErrorCode.TIMED_OUT, "n1 is the leader but cannot be reached at tcp://c:1")
    peers = (PeerStatus(1, 300),)
    follower = msgspec.structs.replace(REPLY, node=2, name="n2", role="follower", peers=peers)
    answers = {"tcp://c:1": late, "tcp://c:2": follower}
    result = coord_command(
        "member", "list", "-w", "json", status=follower, members=late, statuses=answers
    )
    assert result.exit_code == 4
    assert (
        "n1 is the leader but cannot be reached at tcp://c:1; showing the view of n2"
        in result.stderr
    )
    first, second = json.loads(result.stdout)["members"]
    assert (first["name"], first["role"], first["behind"], first["silentMs"]) == (
        "n1", "leader", -1, 300,
    )  # fmt: skip
    assert (second["name"], second["role"], second["behind"]) == ("n2", "voter", 1)


def test_without_any_member_the_list_says_why(coord_command: Any) -> None:
    late = error_from(ErrorCode.TIMED_OUT, "no node answers")
    result = coord_command("member", "list", status=late)
    assert result.exit_code == 4
    assert result.stdout == ""
    assert "no node answers" in result.stderr
