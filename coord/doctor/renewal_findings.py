"""Detects backups, checks of backups and certificates whose renewal is overdue. Pure functions.

Each is watched from its declaration on. The times are those of the alerts in deploy/prometheus.
"""

import shlex
from collections.abc import Iterator, Sequence
from pathlib import PurePath

from coord.doctor.finding import Finding, Severity, Subject, error, warning, with_scope
from coord.durations import span_text
from coord.protocol.backup_position import PREFIX
from coord.protocol.requests import BackupStatus, StatusReply

_HOUR_MS = 3_600_000
BACKUP_AGE_MS = 300_000
CHECK_AGE_MS = 32 * _HOUR_MS  # a daily one may begin late, and take hours
CERTIFICATE_WARNING_MS = 14 * 24 * _HOUR_MS
CERTIFICATE_ERROR_MS = 2 * 24 * _HOUR_MS


def backup_findings(statuses: Sequence[StatusReply]) -> Iterator[Finding]:
    """Yield findings about each continuous backup; there is at least one status."""
    newest = max(
        statuses,
        key=lambda status: (bool(status.backups), status.applied_index, status.backup_unix_ms),
    )
    for backup in newest.backups:
        yield from with_scope(f"{backup.host}:{backup.place}", _backup(backup, newest.unix_ms))


def _backup(backup: BackupStatus, now_ms: int) -> Iterator[Finding]:
    on = f" on {backup.host}" if backup.host else ""
    name = f"the backup in {backup.place}{on}" if backup.place else "a continuous backup"
    place = shlex.quote(backup.place or "PLACE")
    verify = f"`coord backup verify {place} --publish`{on}"
    age_ms = now_ms - backup.unsaved_since_unix_ms
    unchecked_ms = now_ms - backup.unchecked_since_unix_ms
    if age_ms > BACKUP_AGE_MS or (backup.failure and not backup.saved_unix_ms):
        age = span_text(max(age_ms, 0))
        state = f"is {age} behind" if backup.saved_unix_ms else f"has saved nothing in {age}"
        keys = [shlex.quote(key.decode(errors="replace")) for key in backup.keys]
        drop = "; ".join(f"coord del {key}" for key in keys or [f"{PREFIX.decode()}PLACE"])
        helps = f"start `coord backup follow {place}`, or read its log"
        if backup.failure:  # the error may quote a URL, so it stays out of the text
            helps = (
                "its follower cannot save; for the error, see `coord doctor --with-values`. Fix "
                f"the cause, and check that `coord backup follow {place}` is running"
            )
        text = f"{name} {state}: {helps}. If it is no longer wanted: {drop}"
        yield warning(Subject("backup"), text, backup.failure).named("lagging")
    elif unchecked_ms > CHECK_AGE_MS:
        text = f"{name} has not been verified for {span_text(unchecked_ms)}: run {verify} every day"
        yield warning(Subject("backup"), text).named("unverified")
    if backup.pruned_unix_ms:
        covered = span_text(max(0, now_ms - backup.pruned_unix_ms))
        text = (
            f"{name} covers only the last {covered}, which is less than its retention. Older "
            "points were deleted to leave disk space for the member. Enlarge the disk, move the "
            f"backup, or keep less: `coord backup follow {place} --once --retention DURATION`. "
            "If it has enough space now, run `coord acknowledge backup --for 7d`"
        )
        yield warning(Subject("backup"), text).named("shortened")
    if backup.faults:
        helps = "lists the problems and how to fix them"
        text = f"the last check of {name} has failed: {verify} {helps}"
        yield warning(Subject("backup"), text).named("damaged", backup.faults)


def certificate_findings(statuses: Sequence[StatusReply]) -> Iterator[Finding]:
    """Yield findings about the certificates of members, consoles and gateways."""
    pages: dict[tuple[str, str], int] = {}
    for status in statuses:
        for file, ends_ms in status.certificates:
            about = Subject("member", status.name)
            if ends_ms:
                yield from _check_expiry(about, file, ends_ms - status.unix_ms)
            else:
                text = f"cannot read {file}, so it would fail to restart: restore the file"
                yield error(about, text, scope=f"certificate:{file}")
        for page, file, ends_ms in status.page_certificates:
            pages[page, file] = ends_ms - status.unix_ms
    for (page, file), left_ms in sorted(pages.items()):
        for finding in _check_expiry(Subject.parse(page), file, left_ms):
            # Acknowledging the warning does not cover the error.
            yield finding.named("expiring", int(finding.severity is Severity.ERROR))


def _check_expiry(about: Subject, file: str, left_ms: int) -> Iterator[Finding]:
    if left_ms >= CERTIFICATE_WARNING_MS:
        return
    span = span_text(abs(left_ms))
    when = f"expires in {span}" if left_ms > 0 else f"expired {span} ago"
    path = PurePath(file)
    name = shlex.quote(path.stem)
    folder = shlex.quote(str(path.parent))
    # Without --days, a short-lived certificate would be reported again immediately.
    days = "" if path.stem == "ca" else " --days 365"
    text = (
        f"a certificate in {file} {when}: renew it. If coord issued it on that machine, run"
        f" `coord cert renew {name} --dir {folder}{days}` there"
    )
    report = error if left_ms < CERTIFICATE_ERROR_MS else warning
    yield report(about, text, scope=f"certificate:{file}")
