"""Rules that say something else than they seem to."""

import logging
from pathlib import Path

import pytest

from coord.errors import Misuse
from coord.workers.jobs.job import Job
from coord.workers.schedules import checks as pitfalls
from coord.workers.schedules.checks import as_meant, long_steps
from coord.workers.schedules.schedule import Cron, Every, Schedule


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("*/90 * * * *", ["step 90 is beyond minute 0-59"]),
        ("*/90 0 0 * * *", ["step 90 is beyond second 0-59"]),
        ("0 */36 */40 * *", ["step 36 is beyond hour 0-23", "step 40 is beyond day-of-month 1-31"]),
        ("0,10-20/15 * * * *", ["step 15 is beyond minute 10-20"]),
        ("*/60 */24 * */12 *", []),
        ("*/15 0-23/2 * * MON-FRI", []),
        ("@daily", []),
    ],
)
def test_a_step_beyond_its_field_is_named(line: str, words: list[str]) -> None:
    found = long_steps(line)
    assert len(found) == len(words)
    assert all(word in each for word, each in zip(words, found, strict=True))


def test_an_oversized_cron_step_warns_when_the_schedule_is_set(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with caplog.at_level(logging.WARNING):
        schedule = Schedule("often", Job("f"), Cron("*/90 * * * *"))
        assert as_meant(schedule) is schedule
    (said,) = caplog.messages
    assert said.startswith("schedule often: cron line '*/90 * * * *': the step 90")


def test_the_zone_of_the_machine_is_kept_by_its_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    link = tmp_path / "localtime"
    link.symlink_to("/usr/share/zoneinfo/Europe/Berlin")
    monkeypatch.setattr(pitfalls, "_MACHINE_ZONE", link)
    schedule = Schedule("daily", Job("f"), Cron("0 3 * * *", "localtime"))
    assert as_meant(schedule).rule == Cron("0 3 * * *", "Europe/Berlin")
    link.unlink()
    link.write_bytes(b"a copy")
    with pytest.raises(Misuse, match="differs between machines"):
        as_meant(schedule)
    every = Schedule("s", Job("f"), Every(interval_ms=1_000))
    assert as_meant(every) is every
