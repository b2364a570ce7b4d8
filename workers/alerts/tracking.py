"""Records how the alerts change from one check to the next. Pure functions."""

from collections.abc import Mapping, Set

from msgspec.structs import replace

from coord.workers.alerts.alert import Alert
from coord.workers.alerts.records import Record, Trouble, Updates
from coord.workers.doctor.acknowledgements import is_within
from coord.workers.doctor.problems import EVENTS
from coord.workers.jobs.job import DAY_MS


def track(
    records: Mapping[str, Record], alerts: Mapping[str, Alert], begun: Set[str], ended: Set[str]
) -> Updates:
    """Return the updates for alerts that have begun or ended."""
    updates: Updates = {}
    for name in begun:
        updates[name] = replace(records.get(name, Record(alerts[name])), has_ended=False)
    for name in ended:
        record = records[name]
        is_muted = record.alert.is_acknowledged or record.alert.cause
        updates[name] = None if is_muted else replace(record, has_ended=True, is_repaired=True)
    return updates


def find_unexplained(
    records: Mapping[str, Record], alerts: Mapping[str, Alert], acknowledged: Set[str], now: int
) -> set[str]:
    """Return the effects that were never sent alone, and that their cause no longer explains.

    An effect is an alert that another alert, its cause, explains. Acknowledging a cause covers its
    effects for a day, unless they grow. `acknowledged` has the subjects of the acknowledged alerts.
    """

    def is_covered(record: Record, alert: Alert) -> bool:
        is_known = now - record.sent_unix_ms < DAY_MS and not record.trouble
        is_known = is_known and is_within(alert.own_extent, record.alert.own_extent)
        return alert.is_acknowledged or (is_known and record.alert.cause in acknowledged)

    return {
        name
        for name, record in records.items()
        if record.alert.cause and (alert := alerts.get(name))
        if not (alert.cause or is_covered(record, alert))
    }


def follow(
    records: Mapping[str, Record],
    alerts: Mapping[str, Alert],
    absent: Set[str],
    unexplained: Set[str],
    now_unix_ms: int,
) -> Updates:
    """Return the updates for the open alerts that a check shows to have changed.

    Args:
        records, alerts: by name.
        absent: the alerts that are gone, but not yet for long enough to be resolved.
        unexplained: the effects that now count as new problems.
        now_unix_ms: the time of the check.
    """
    followed = {}
    for name, record in records.items():
        if record.has_ended:
            continue
        if name in unexplained:
            followed[name] = Record(alerts[name], incidents=record.incidents)
        elif name in alerts:
            followed[name] = _follow_alert(record, alerts[name], now_unix_ms)
        elif name in absent and record.alert.problem in EVENTS:
            followed[name] = replace(record, is_repaired=True)
    # An effect is not sent, so its cause reports its trouble.
    causes = {alert.about: name for name, alert in alerts.items() if alert.has_effects}
    for name, record in followed.items():
        cause = causes.get(alerts[name].cause) if name in alerts else None
        if record.trouble and cause in followed:
            followed[cause] = replace(followed[cause], trouble=record.trouble)
            followed[name] = replace(record, trouble="")
    return {name: record for name, record in followed.items() if record != records[name]}


def _follow_alert(record: Record, alert: Alert, now_unix_ms: int) -> Record:
    """Return the record of an open alert after one more check.

    An extent is a tuple of numbers that measure a problem, such as a count of dead jobs. `trouble`
    is set if the alert has a new kind of error, or has grown again after a repair.
    """
    extent = alert.own_extent
    seen_extent = record.seen_extent or record.alert.own_extent
    seen_errors = record.seen_errors or record.alert.errors
    has_grown = not is_within(extent, seen_extent)
    has_shrunk = not is_within(seen_extent, extent)
    # Lost work shrinks only by a repair or when it expires. Other extents may vary by themselves.
    is_event = alert.problem in EVENTS and len(extent) == len(seen_extent)
    has_expired = 0 < record.alert.expires_unix_ms <= now_unix_ms
    is_repaired = is_event and (record.is_repaired or (has_shrunk and not has_expired))
    # A repair can reveal errors that `select_kinds` has omitted so far.
    may_be_new = seen_errors and (has_grown or not has_shrunk)
    trouble: Trouble = record.trouble
    if alert.is_acknowledged:
        trouble = ""
    elif may_be_new and not set(alert.errors).issubset(seen_errors):
        trouble = "new_error"
    elif is_repaired and has_grown:
        trouble = trouble or "after_repair"
    is_effect = record.alert.cause and alert.cause
    # The text is not updated, because it can change with every check.
    known = replace(alert, text=record.alert.text) if is_effect else record.alert
    errors = alert.errors or seen_errors
    return replace(
        record,
        alert=replace(known, series=alert.series, expires_unix_ms=alert.expires_unix_ms),
        seen_extent=extent if is_event and extent != known.own_extent else (),
        seen_errors=errors if errors != known.errors else (),
        is_repaired=is_repaired and not has_grown,
        trouble=trouble,
    )
