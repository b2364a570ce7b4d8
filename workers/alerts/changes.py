"""Decides what a receiver has not been told yet. Pure functions.

There is no queue of messages. A record stays due until a message about it has been delivered, so
a receiver that was down gets one message with everything that it has missed.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum

from attrs import frozen
from msgspec.structs import replace

from coord.workers.alerts.alert import SEVERITIES, Alert
from coord.workers.alerts.records import Record, Trouble, Updates
from coord.workers.doctor.acknowledgements import is_within, problem_name
from coord.workers.doctor.approvals import APPROVAL
from coord.workers.doctor.backlog import HOUR_MS
from coord.workers.jobs.job import DAY_MS

SURGE_FACTOR = 10  # growth by this factor does not wait for the daily reminder
TROUBLES_AT_ONCE = 3  # after that many messages about one alert's trouble, one an hour is sent
NEXT_RUN_MS = DAY_MS // 2  # the next failure of a nightly pipeline does not wait either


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
    """One item of a message. If it `can_wait`, it is sent with the daily reminder.

    `trouble` says what else has happened to an open alert: a new kind of error, or more failures
    after a repair.
    """

    name: str
    status: Status
    alert: Alert
    can_wait: bool = False
    trouble: Trouble = ""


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
    replaced = {problem_name(alert.about, alert.problem) for alert in alerts.values()}
    current = (
        alerts.get(name, record.alert)
        for name, record in records.items()
        if not record.has_ended and (name in alerts or not (record.is_silenced or name in replaced))
    )
    return [alert for alert in current if not alert.is_acknowledged]


def mark_sent(
    records: Mapping[str, Record], changes: Sequence[Change], now_unix_ms: int
) -> Updates:
    """Return the updates for a message that has been delivered."""
    subjects = {change.alert.about for change in changes if change.alert.has_effects}
    updates: Updates = {
        name: replace(record, sent_unix_ms=now_unix_ms)
        for name, record in records.items()
        if record.alert.cause in subjects
    }
    for change in changes:
        record = records[change.name]
        if change.status is Status.ACKNOWLEDGED:
            updates[change.name] = replace(record, is_silenced=True)
        elif change.status in (Status.RESOLVED, Status.MISSED):
            updates[change.name] = None
        else:
            updates[change.name] = _as_sent(record, change, now_unix_ms)
    return updates


def _as_sent(record: Record, change: Change, now_unix_ms: int) -> Record:
    """Return the record of an open alert that has just been sent."""
    throttle_unix_ms = record.throttle_unix_ms
    if change.trouble:
        # Each such message moves the throttle an hour ahead, which allows a burst of
        # TROUBLES_AT_ONCE messages and then one an hour.
        ahead_ms = max(0, throttle_unix_ms - now_unix_ms) + HOUR_MS
        throttle_unix_ms = now_unix_ms + min(ahead_ms, TROUBLES_AT_ONCE * HOUR_MS)
    is_new = change.status is Status.NEW  # a pager closes no incident then
    return Record(
        change.alert,
        sent_unix_ms=now_unix_ms,
        has_ended=record.has_ended,
        incidents=record.incidents if is_new else record.incidents[:1],
        is_repaired=record.is_repaired and not is_new,
        throttle_unix_ms=throttle_unix_ms,
    )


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
    has_grown = not is_within(alert.extent, sent.extent)
    if has_grown and alert.severity == APPROVAL:
        return Change(name, Status.NEW, alert)
    has_surged = any(
        now > before and now >= SURGE_FACTOR * before
        for now, before in zip(alert.own_extent, sent.own_extent, strict=False)
    )
    is_throttled = record.throttle_unix_ms - now_unix_ms > (TROUBLES_AT_ONCE - 1) * HOUR_MS
    is_urgent = (
        has_surged
        or SEVERITIES.index(alert.severity) < SEVERITIES.index(sent.severity)
        or bool(record.trouble and not is_throttled)
        or bool(alert.series and alert.extent[-1] - sent.extent[-1] >= NEXT_RUN_MS)
    )
    status = Status.WORSE if is_urgent or has_grown or record.trouble else Status.REMINDER
    can_wait = not (is_urgent or record.is_silenced)
    return Change(name, status, alert, can_wait, record.trouble)
