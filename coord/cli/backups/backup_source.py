"""The options that open a continuous backup and choose a point in it."""

import os
import re
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import click

from coord.backup.catalog import EPOCH, parse_name, time_text
from coord.cli.moments import past_moment
from coord.process.text_files import decode_text
from coord.transport.secret_paths import HIDDEN_PATH, is_evidently_path
lazy from coord.backup.archive import Archive
lazy from coord.backup.description import Listing
lazy from coord.backup.replay import Restored, restore

_DAYS_MAX = 1000 * 365
_RAW_KEY_BYTES = 32
_KEY_FILE_BYTES_MAX = 1024


class _KeyFile(click.Path):
    """A path whose error does not print a key that was given in its place."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if not is_evidently_path(str(value)):
            self.fail(f"File {HIDDEN_PATH} does not exist.", param, ctx)
        return super().convert(value, param, ctx)


key_option = click.option(
    "--encryption-key-file",
    envvar="COORD_BACKUP_KEY_FILE",
    type=_KeyFile(path_type=Path, exists=True, dir_okay=False),
    help="The key of an encrypted backup, created with `openssl rand -base64 32`. Default: "
    "COORD_BACKUP_KEY_FILE.",
)


class PathOrUrl(click.Path):
    """A path that is checked as usual, or a URL."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Return the text."""
        return value if "://" in str(value) else super().convert(value, param, ctx)


def point_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options passed as `until`, `revision`, `cluster` and `encryption_key_file`."""
    until = click.option(
        "--until",
        metavar="TIME",
        help="Read a continuous backup as of this time, such as 2026-03-01T14:02:59Z. Without an "
        "offset, it is local time.",
    )
    revision = click.option(
        "--revision",
        type=click.IntRange(1, 2**63 - 1),
        help="Read a continuous backup as of this revision.",
    )
    cluster = click.option(
        "--cluster",
        metavar="ID",
        callback=_cluster_id,
        help="If several clusters have written a continuous backup: the one to read, as "
        "`coord backup status` prints it.",
    )
    return until(revision(cluster(key_option(command))))


def _cluster_id(_context: click.Context, _option: click.Parameter, text: str | None) -> int | None:
    if text is not None and not re.fullmatch("[0-9a-fA-F]{1,16}", text.strip()):
        raise click.BadParameter("expected 16 hexadecimal digits; see `coord backup status`")
    return None if text is None else int(text, 16)


def is_continuous(place: str) -> bool:
    """Whether `place` is a URL, or a folder with objects of `coord backup follow`."""
    if "://" in place:
        return True
    is_folder = os.path.isdir(place) and os.access(place, os.R_OK)
    return is_folder and any(map(parse_name, os.listdir(place)))


def open_archive(place: str, key_file: Path | None, *, may_be_new: bool = False) -> Archive:
    """Return the backup in a folder or at a URL."""
    is_new = may_be_new and place and not os.path.exists(place)
    if not ("://" in place or os.path.isdir(place) or is_new):
        raise click.UsageError(f"{place!r} is not a folder or URL")
    if key_file is None:
        return Archive(place)
    with key_file.open("rb") as file:
        key = file.read(_KEY_FILE_BYTES_MAX)
    if len(key) == _RAW_KEY_BYTES:
        return Archive(place, key)
    return Archive(place, decode_text(key, str(key_file), is_secret=True))


def restore_point(
    archive: Archive,
    until: str | None,
    revision: int | None,
    cluster: int | None,
    listing: Listing | None = None,
    scratch: Path | None = None,
) -> Restored:
    """Build the store that `point_options` choose; see coord.backup.replay.restore."""
    if until is None:
        return restore(archive, listing, revision=revision, cluster=cluster, scratch=scratch)
    if revision is not None:
        raise click.UsageError("give --until or --revision, not both")
    since_epoch = past_moment(until, "--until") - EPOCH
    if not 0 <= since_epoch.days < _DAYS_MAX:
        raise click.UsageError(f"--until {until!r}: too far from now")
    unix_ms = since_epoch // timedelta(milliseconds=1)
    return restore(archive, listing, until_unix_ms=unix_ms, cluster=cluster, scratch=scratch)


def point_text(point: Restored) -> str:
    """Describe the chosen point."""
    when = "" if point.unix_ms is None else f" ({time_text(point.unix_ms)})"
    return f"revision {point.store.revision}{when} of cluster {point.cluster:016x}"
