"""Reads the time zone in a heading such as "Send time (EST)". Pure functions.

People write EST and CET all year, so an abbreviation stands for its region, and not for an offset.
"""

import re
from datetime import datetime
from functools import lru_cache

from coord.errors import Misuse
from coord.workers.timetable.zones import find_zone, zone_names

_REGIONS = {
    label: zone
    for zone, labels in {
        "America/New_York": "et est edt eastern",
        "America/Chicago": "ct cdt central",
        "America/Denver": "mt mdt mountain",
        "America/Los_Angeles": "pt pst pdt pacific",
        "Europe/Berlin": "cet cest mez mesz",
        "Asia/Tokyo": "jst",
        "Asia/Shanghai": "beijing 北京",
        "UTC": "utc gmt z",
    }.items()
    for label in labels.split()
}
_OFFSET = re.compile(r"(?:utc|gmt)? ?([-+\N{MINUS SIGN}]) ?(\d\d?)(?::?(\d\d))?", re.IGNORECASE)
_ABBREVIATION = re.compile(r"[A-Z]{1,4}T|MSK|WIB")
_LABEL_FORMS = (  # in brackets, also Chinese ones, or as the last word
    re.compile(r"(.+?)\s*[(\[\uff08](.+)[)\]\uff09]"),
    re.compile(r"(.+?)[\s_,]+(?:in )?((?:UTC|GMT) ?[-+] ?[\d:]+|\w+/[\w/+-]+|[A-Za-z]{2,5})"),
)
_TIME_SUFFIX = re.compile(r"\s*(?:time|zeit|时间)\Z", re.IGNORECASE)


def split_zone(heading: str) -> tuple[str, str]:
    """Return a heading without the time zone at its end, and that zone as written, or ""."""
    for form in _LABEL_FORMS:
        if match := form.fullmatch(heading.strip()):
            label = _TIME_SUFFIX.sub("", match[2].strip())
            is_abbreviation = _ABBREVIATION.fullmatch(label) and label not in ("AT", "START")
            if _find_region(label) or is_abbreviation or _OFFSET.fullmatch(label):
                return match[1], label
    return heading, ""


def choose_zone(label: str, *preferred: str) -> str:
    """Return the first of the `preferred` zones that a label can mean, or else its usual zone.

    Raises:
        Misuse: the label has several meanings, as CST and IST do, and no preferred zone fits.
    """
    if zone := next((zone for zone in preferred if _can_mean(label, zone)), _find_region(label)):
        return zone
    raise Misuse(
        f"coord cannot tell which time zone {label!r:.50} in the heading means; write its full "
        "name there, such as (America/Chicago), or add a column Time zone"
    )


@lru_cache(maxsize=1024)
def _find_region(label: str) -> str:
    if offset := _OFFSET.fullmatch(label):
        sign = "-" if offset[1] == "+" else "+"  # the database has the opposite sign
        label = "" if int(offset[3] or 0) else f"etc/gmt{sign}{int(offset[2])}"
    key = label.lower().replace(" ", "_")
    cities = (name for lower, name in zone_names().items() if f"/{lower}".endswith(f"/{key}"))
    # The database has a few abbreviations, such as MST, but as fixed offsets.
    return _REGIONS.get(key) or next((name for name in cities if "/" in name and key), "")


@lru_cache(maxsize=1024)
def _can_mean(label: str, zone: str) -> bool:
    region = _find_region(label)
    seasons = [datetime(2030, month, 1, tzinfo=find_zone(zone)) for month in (1, 7)]
    if offset := _OFFSET.fullmatch(label):
        text = f"{'+' if offset[1] == '+' else '-'}{int(offset[2]):02}{offset[3] or '00'}"
        return all(f"{season:%z}" == text for season in seasons)
    return zone == region or label.upper() in {season.tzname() for season in seasons}
