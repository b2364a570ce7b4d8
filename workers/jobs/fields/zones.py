"""Loads time zones from the newer of two databases: the system's, and `tzdata`.

Python prefers the system's, which in a container can be years old.
"""

import zoneinfo
from contextlib import suppress
from datetime import datetime
from functools import cache, lru_cache
from pathlib import Path
from zoneinfo import ZoneInfo
lazy from importlib.resources import files
lazy from importlib.resources.abc import Traversable

import tzdata  # type: ignore[import-untyped,unused-ignore]


class _PackagedZone(ZoneInfo):
    """A zone from the `tzdata` package that can be pickled, unlike `ZoneInfo.from_file`."""

    def __reduce__(self) -> tuple[object, tuple[str]]:  # type: ignore[override,unused-ignore]
        return newest_zone, (self.key,)


@lru_cache(maxsize=1024)
def newest_zone(name: str) -> ZoneInfo:
    """Load a time zone from the newer database. Raises the same errors as `ZoneInfo`."""
    if name not in _packaged_names() or _read_system_version(name) >= tzdata.IANA_VERSION:
        return ZoneInfo(name)
    with _locate_packaged_file(f"zoneinfo/{name}").open("rb") as file:
        return _PackagedZone.from_file(file, key=name)


def in_zone(moment: datetime, name: str) -> datetime:
    """Convert a time to a zone, using a plain `ZoneInfo` unless its offset is outdated."""
    by_system = moment.astimezone(ZoneInfo(name))
    by_newest = moment.astimezone(newest_zone(name))
    return by_system if by_system.utcoffset() == by_newest.utcoffset() else by_newest


def _locate_packaged_file(path: str) -> Traversable:
    return files("tzdata").joinpath(path)


@cache
def _packaged_names() -> frozenset[str]:
    return frozenset(_locate_packaged_file("zones").read_text(encoding="ascii").split())


def _read_system_version(name: str) -> str:
    """Return the release, such as "2025b", from which Python would read a zone; "" if unknown."""
    folders = (Path(directory) for directory in zoneinfo.TZPATH if Path(directory, name).is_file())
    if folder := next(folders, None):
        for file in ("tzdata.zi", "+VERSION"):  # the second is that of macOS
            with suppress(OSError), (folder / file).open(errors="replace") as text:
                return text.readline().removeprefix("# version").strip()
    return ""
