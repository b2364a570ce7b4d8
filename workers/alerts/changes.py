"""Decides what a receiver has not been told yet. Pure functions.

There is no queue of messages. A record stays due until a message about it has been delivered, so
a receiver that was down gets one message with everything that it has missed.

An open alert is sent again if it has a new kind of error or a higher severity. It is also sent
again if it affects more work than in its last message, after a pause that doubles each time.

A repair, such as retrying or deleting a dead job, resets the pause to one hour. If lost work grows
after its acknowledgement, there is no pause. A new kind of error is sent after the usual delay, and
does not lengthen the pause. A filling disk that becomes full is a new kind too. If an alert has
more than 50 kinds, only its growth is reported.

A dead durable job that has not run its undos gets its own alert. The alert of a pipeline's failed
runs keeps the `id` of the first run until all of them are repaired.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum

from attrs import frozen
from msgspec.structs import replace

from coord.workers.alerts.alert import SEVERITIES, Alert
from coord.workers.alerts.records import FIRST_PAUSE_MS, Record, Updates
from coord.workers.doctor.acknowledgements import is_within, problem_name
from coord.workers.doctor.approvals import APPROVAL
from coord.workers.jobs.job import DAY_MS


class Status(StrEnum):
    """Why a message mentions an alert."""

    NEW = "new"
    WORSE = "worse"
    REMINDER = "reminder"
    RESOLVED = "resolved"
    MISSED = "missed"  # it began and ended while the receiver was down
    ACKNOWLEDGED = "acknowledged"  # only for a pager, which closes the incident


@frozen
class Change:
    """One item of a message. If it `can_wait`, it is sent with the daily reminder."""

    name: str
    status: Status
    alert: Alert
    can_wait: bool = False
    has_new_kind: bool = False


def find_changes(
    records: Mapping[str, Record], alerts: Mapping[str, Alert], now_unix_ms: int
) -> list[Change]:
    """Return the contents of the next message; nothing if no message is due."""
    changes = list(_iter_changes(records, alerts, now_unix_ms))
    # All reminders are sent together, so that ten old problems cause one message a day.
    is_reminder_due = any(
        now_unix_ms - records[change.name].sent_unix_ms >= DAY_MS
        for change in changes
        if change.can_wait
    )
    return [change for change in changes if is_reminder_due or not change.can_wait]


def find_open_alerts(records: Mapping[str, Record], alerts: Mapping[str, Alert]) -> list[Alert]:
    """Return the alerts that have neither ended nor been acknowledged."""
    # An alert of 0.9.0 has no scope in its name. Those that replace it count instead.
    replaced = {problem_name(alert.subject, alert.problem) for alert in alerts.values()}
    current = (
        alerts.get(name, record.alert)
        for name, record in records.items()
        if not record.has_ended and (name in alerts or not (record.is_silenced or name in replaced))
    )
    return [alert for alert in current if not alert.is_acknowledged]


def mark_sent(
    records: Mapping[str, Record],
    alerts: Mapping[str, Alert],
    changes: Sequence[Change],
    now_unix_ms: int,
) -> Updates:
    """Return the updates for a message that has been delivered."""
    subjects = {change.alert.about for change in changes if change.alert.has_effects}
    updates: Updates = {}
    for name, record in records.items():
        alert = alerts.get(name, record.alert)
        known = replace(record.alert, kinds=alert.kinds)
        if record.alert.cause in subjects:  # the message has covered this effect and its errors
            updates[name] = replace(record, alert=known, sent_unix_ms=now_unix_ms)
        elif alert.cause in subjects:  # it began alone, and keeps its own reminders
            updates[name] = replace(record, alert=known)
    for change in changes:
        record = records[change.name]
        if change.status is Status.ACKNOWLEDGED:
            updates[change.name] = replace(record, is_silenced=True, pause_ms=FIRST_PAUSE_MS)
        elif change.status in (Status.RESOLVED, Status.MISSED):
            updates[change.name] = None
        else:
            updates[change.name] = _as_sent(record, change, now_unix_ms)
    return updates


def _as_sent(record: Record, change: Change, now_unix_ms: int) -> Record:
    """Return the record of an open alert that has just been sent."""
    sent = Record(change.alert, now_unix_ms, record.has_ended, incidents=record.incidents[:1])
    if change.status is Status.NEW:  # a pager closes no incident then
        return replace(sent, incidents=record.incidents)
    if change.status is Status.REMINDER:
        pause_unix_ms = record.pause_unix_ms or record.sent_unix_ms
        return replace(sent, pause_ms=record.pause_ms, pause_unix_ms=pause_unix_ms)
    factor = 1 if change.has_new_kind else 2
    return replace(sent, pause_ms=min(factor * record.pause_ms, DAY_MS))


def _iter_changes(
    records: Mapping[str, Record], alerts: Mapping[str, Alert], now_unix_ms: int
) -> Iterator[Change]:
    """Yield all changes, including those that can wait.

    An alert with a `cause` is an effect of another alert, and is not sent separately.
    """
    for name, record in records.items():
        alert = alerts.get(name, None if record.sent_unix_ms else record.alert)
        if record.has_ended:
            yield Change(
                name, Status.RESOLVED if record.sent_unix_ms else Status.MISSED, record.alert
            )
        elif alert is None or record.alert.cause:
            continue
        elif alert.is_acknowledged:
            if record.sent_unix_ms and not record.is_silenced:
                yield Change(name, Status.ACKNOWLEDGED, record.alert)
        elif alert.cause:
            continue
        elif record.sent_unix_ms:
            yield _compare_with_sent(name, record, alert, now_unix_ms)
        else:
            yield Change(name, Status.NEW, alert)


def _compare_with_sent(name: str, record: Record, alert: Alert, now_unix_ms: int) -> Change:
    """Return how an open alert differs from the one that was last sent."""
    sent = record.alert
    has_grown = not is_within(alert.extent, sent.extent) or alert.count > sent.count
    if has_grown and alert.severity == APPROVAL:
        return Change(name, Status.NEW, alert)
    has_paused = now_unix_ms - (record.pause_unix_ms or record.sent_unix_ms) >= record.pause_ms
    is_due = (
        (has_grown and has_paused)
        or record.has_new_kind
        or SEVERITIES.index(alert.severity) < SEVERITIES.index(sent.severity)
    )
    status = Status.WORSE if is_due or has_grown else Status.REMINDER
    can_wait = not (is_due or record.is_silenced)
    return Change(name, status, alert, can_wait, record.has_new_kind or alert.adds_kinds_to(sent))
