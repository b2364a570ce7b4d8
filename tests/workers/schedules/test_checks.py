"""What can be no schedule is refused by field, with what is allowed there."""

from typing import Any

import msgspec
import pytest

from coord.errors import Misuse
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job import Attempt, Job
from coord.workers.schedules.checks import JOB_BYTES_MAX, check_schedule, decode_schedule
from coord.workers.schedules.schedule import (
    Cron,
    Every,
    Once,
    Schedule,
    ScheduleState,
    decode,
    encode,
)

GOOD = Schedule("s", Job("f"), Cron("* * * * *"))
STORED_INVALID = msgspec.structs.replace(GOOD.rule, line="61 * * * *")


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"name": "a/b"}, "schedule 'a/b'"),
        ({"name": ""}, "schedule ''"),
        ({"queue": "a:b"}, "queue 'a:b'"),
        ({"priority": 10}, "priority 10: must be 0 to 9"),
        ({"job": Job("f", group="a/b")}, "group 'a/b': must be 1 to 100 letters"),
        ({"job": Job("f", group="pipeline.1.s")}, "are reserved for pipelines"),
        ({"rule": STORED_INVALID}, "bad minute; the fields are minute"),
        ({"rule": Cron("* * * * *", "Mars/Phobos")}, "zone 'Mars/Phobos': unknown"),
        ({"rule": Cron("* * * * *", "../etc/passwd")}, "zone"),
        ({"rule": Cron("* * * * *", "")}, "zone ''"),
        ({"rule": Cron("* * * * *", "Europe")}, "zone 'Europe'"),
        ({"rule": Every(0)}, "interval_ms 0: 100 to"),
        ({"rule": Every(interval_ms=-5)}, "interval_ms -5"),
        ({"rule": Every(interval_ms=1_000, anchor_unix_ms=-1)}, "anchor_unix_ms -1: 0 to"),
        ({"rule": Once(0)}, "at_unix_ms 0: 1 to"),
        ({"jitter_ms": -1}, "jitter_ms -1: 0 to"),
        ({"catch_up_ms": 0}, "catch_up_ms 0: 1000 to"),
        ({"expires_ms": -1}, "expires_ms -1: 0 to"),
        ({"note": "x" * 2_000}, "note 2000: 0 to 1000"),
        ({"job": Job("")}, "job ''"),
        ({"job": Job("f", unique="u")}, "job.unique of a schedule cannot be set"),
        ({"job": Job("f", due_unix_ms=5)}, "job.due_unix_ms of a schedule cannot be set"),
        ({"job": Job("f", expires_unix_ms=5)}, "schedule's expires_ms"),
        ({"job": Job("f", history=(Attempt(1, "x"),))}, "job.history"),
        ({"job": Job("f", attempts_max=0)}, "job.attempts_max 0: must be a whole number from 1 to"),
        ({"job": Job("f", soft_limit_ms=-1)}, "job.soft_limit_ms -1"),
        ({"job": Job("f", limits=("a/b",))}, "limit 'a/b'"),
        ({"job": Job("f", {"x": object()})}, "cannot be stored"),
        ({"job": Job("f", {"x": "y" * JOB_BYTES_MAX})}, "job.args of a schedule"),
    ],
)
def test_an_invalid_schedule_is_rejected_and_the_field_is_named(
    changes: dict[str, Any], said: str
) -> None:
    with pytest.raises(Misuse, match=said):
        check_schedule(msgspec.structs.replace(GOOD, **changes))


def test_a_valid_schedule_is_accepted_and_round_trips() -> None:
    check_schedule(GOOD)
    assert decode_schedule(encode(GOOD)) == GOOD


@pytest.mark.parametrize("value", [b"", b"{}", b"\xff\xff", b"[1]", b'{"name":"s"}'])
def test_an_unreadable_schedule_decodes_to_none(value: bytes) -> None:
    assert decode_schedule(value) is None
    assert decode(value, ScheduleState) is None or value == b""


def test_a_stored_schedule_that_fails_validation_decodes_to_none() -> None:
    bad = msgspec.structs.replace(GOOD, rule=STORED_INVALID)
    assert decode_schedule(encode(bad)) is None


@pytest.mark.parametrize("line", ["every day", "61 * * * *", "@never", "", None])
def test_a_cron_with_an_invalid_line_cannot_be_made(line) -> None:
    with pytest.raises(Misuse, match="cron line"):
        Cron(line)
    with pytest.raises(Misuse, match="cron line"):
        Cron(line=line, zone="Europe/Berlin")


@pytest.mark.parametrize("of_rule", [{}, {"newer": 1}])
@pytest.mark.parametrize("of_schedule", [{}, {"newer": 2}])
def test_a_stored_record_with_any_line_is_read(of_rule, of_schedule) -> None:
    stored = msgspec.json.decode(msgspec.json.encode(GOOD)) | of_schedule
    stored["rule"] |= {"line": "every day"} | of_rule
    schedule = decode_as(msgspec.json.encode(stored), Schedule)
    assert msgspec.json.decode(msgspec.json.encode(schedule)) == stored
