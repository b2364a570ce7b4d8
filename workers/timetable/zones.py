"""Looks up time zones, and converts between local times and moments.

Local times are naive datetimes, and moments are Unix seconds.
"""

from datetime import date, datetime, time, timedelta
from functools import lru_cache
from zoneinfo import ZoneInfo
lazy from importlib.resources import files

from coord.errors import ErrorCode, error_from
from coord.workers.jobs.fields.zones import newest_zone

_EPOCH = datetime(1970, 1, 1)  # noqa: DTZ001  # a local time
_STRIDE_S = 86_400  # no zone changes its clock twice within a day


@lru_cache(maxsize=1024)
def find_zone(name: str) -> ZoneInfo:
    """Return the time zone with a name.

    Raises:
        Misuse: this machine knows no zone of that name.
    """
    try:
        return newest_zone(name)
    except LookupError, ValueError, OSError:
        detail = (
            f"zone {name!r}: unknown; use a name in the IANA database, such as Europe/Berlin or UTC"
        )
        raise error_from(ErrorCode.INVALID_OPTION, detail) from None


def zone_name(typed: str) -> str:
    """Return the name of a zone as the database spells it; an unknown one stays as it is."""
    return zone_names().get(typed.strip().lower(), typed)


@lru_cache(maxsize=1)
def zone_names() -> dict[str, str]:
    """Return the names of all zones, by their spelling in lower case."""
    names = files("tzdata").joinpath("zones").read_text(encoding="ascii").split()
    return {name.lower(): name for name in names}


def offset_at(zone: ZoneInfo, unix_s: int) -> int:
    """Return by how many seconds the local time is ahead of UTC at a moment."""
    offset = datetime.fromtimestamp(unix_s, zone).utcoffset()
    assert offset is not None
    return round(offset.total_seconds())


def first_set(zone: ZoneInfo, first_unix_s: int, last_unix_s: int, offset_s: int) -> int | None:
    """Return the first moment of a period at which the offset from UTC is not `offset_s`.

    Args:
        zone: the time zone.
        first_unix_s: the start of the period.
        last_unix_s: the end of the period, included.
        offset_s: the offset before the period.

    Returns:
        None if the offset does not change.
    """
    unchanged_until_s = first_unix_s - 1
    while unchanged_until_s < last_unix_s:
        probe = min(unchanged_until_s + _STRIDE_S, last_unix_s)
        if offset_at(zone, probe) != offset_s:
            return _bisect(zone, unchanged_until_s, probe, offset_s)
        unchanged_until_s = probe
    return None


def wall_at(unix_s: int, offset_s: int) -> datetime:
    """Return the local time with the offset `offset_s` at a moment."""
    return _EPOCH + timedelta(seconds=unix_s + offset_s)


def instant_of(wall: datetime, offset_s: int) -> int:
    """Return the moment at which the local time with the offset `offset_s` is `wall`."""
    return round((wall - _EPOCH).total_seconds()) - offset_s


def first_shown(zone: ZoneInfo, wall: datetime) -> int:
    """Return the first Unix second at which a zone's clock shows `wall` or jumps past it."""
    first_fold = datetime.replace(wall, tzinfo=zone, fold=0)
    unix_s = round(first_fold.timestamp())
    local = datetime.fromtimestamp(unix_s, zone)
    if local.replace(tzinfo=None) == wall:
        return unix_s
    # The local time is skipped. With fold 0, the old offset was used for it, with fold 1 the new
    # one.
    earlier_unix_s = round(first_fold.replace(fold=1).timestamp())
    return _bisect(zone, earlier_unix_s, unix_s, offset_at(zone, earlier_unix_s))


def day_bounds(zone: str, day: date) -> tuple[int, int]:
    """Return the first and the last millisecond of a date."""
    start_s, end_s = (
        first_shown(find_zone(zone), datetime.combine(day + timedelta(days), time()))
        for days in (0, 1)
    )
    return start_s * 1000, end_s * 1000 - 1


def _bisect(zone: ZoneInfo, low_s: int, high_s: int, offset_s: int) -> int:
    """Find the first Unix second in (`low_s`, `high_s`] whose UTC offset is not `offset_s`."""
    while high_s - low_s > 1:
        middle = (low_s + high_s) // 2
        if offset_at(zone, middle) == offset_s:
            low_s = middle
        else:
            high_s = middle
    return high_s
