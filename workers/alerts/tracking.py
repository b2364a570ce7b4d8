"""Records how the alerts change from one check to the next. Pure functions."""

from collections.abc import Mapping, Set

from msgspec.structs import replace

from coord.workers.alerts.alert import Alert
from coord.workers.alerts.records import FIRST_PAUSE_MS, Record, Updates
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
        updates[name] = None if is_muted else replace(record, has_ended=True)
    return updates


def find_unexplained(
    records: Mapping[str, Record], alerts: Mapping[str, Alert], acknowledged: Set[str], now: int
) -> set[str]:
    """Return the effects that were never sent alone, and that their cause no longer explains.

    An effect is an alert that another alert, its cause, explains. Acknowledging a cause covers its
    effects for a day, unless they grow. `acknowledged` has the subjects of the acknowledged alerts.
    """

    def is_covered(record: Record, alert: Alert) -> bool:
        is_known = now - record.sent_unix_ms < DAY_MS and not record.has_new_kind
        is_known = is_known and is_within(alert.own_extent, record.alert.own_extent)
        return alert.is_acknowledged or (is_known and record.alert.cause in acknowledged)

    return {
        name
        for name, record in records.items()
        if record.alert.cause and (alert := alerts.get(name))
        if not (alert.cause or is_covered(record, alert))
    }


def find_new_kinds(records: Mapping[str, Record], alerts: Mapping[str, Alert]) -> set[str]:
    """Return the alerts that have a kind of error that their records lack."""
    names = records.keys() & alerts.keys()
    return {name for name in names if alerts[name].adds_kinds_to(records[name].alert)}


def follow(
    records: Mapping[str, Record],
    alerts: Mapping[str, Alert],
    absent: Set[str],
    unexplained: Set[str],
    new_kinds: Set[str],
    now_unix_ms: int,
) -> Updates:
    """Return the updates for the open alerts that a check shows to have changed.

    Args:
        records, alerts: by name.
        absent: the alerts that are gone, but not yet for long enough to be resolved.
        unexplained: the effects that now count as new problems.
        new_kinds: the alerts whose new kind of error has lasted for the delay.
        now_unix_ms: the time of the check.
    """
    followed = {}
    for name, record in records.items():
        if record.has_ended:
            continue
        if name in unexplained:
            followed[name] = Record(alerts[name], incidents=record.incidents)
        elif name in alerts:
            followed[name] = _follow_alert(record, alerts[name], name in new_kinds, now_unix_ms)
        elif name in absent and record.alert.problem in EVENTS:
            followed[name] = replace(record, pause_ms=FIRST_PAUSE_MS)
    # An effect is not sent, so its cause reports its new kind of error.
    causes = {alert.about: name for name, alert in alerts.items() if alert.has_effects}
    for name, record in followed.items():
        cause = causes.get(alerts[name].cause) if name in alerts else None
        if record.has_new_kind and cause in followed:
            followed[cause] = replace(followed[cause], has_new_kind=True)
            followed[name] = replace(record, has_new_kind=False)
    return {name: record for name, record in followed.items() if record != records[name]}


def _follow_alert(record: Record, alert: Alert, has_new_kind: bool, now_unix_ms: int) -> Record:
    """Return the record of an open alert after one more check."""
    known = record.alert
    extent = alert.own_extent
    seen_extent = record.seen_extent or known.own_extent
    # Lost work shrinks only by a repair or when it expires. Other extents may vary by themselves.
    is_event = alert.problem in EVENTS and len(extent) == len(seen_extent)
    has_expired = 0 < known.expires_unix_ms <= now_unix_ms
    is_repaired = is_event and not has_expired and not is_within(seen_extent, extent)
    if is_repaired:  # what is lost from now on counts as growth
        known = replace(known, extent=tuple(map(min, known.extent, alert.extent, strict=False)))
    # A kind that is gone is forgotten, so that it is new if it returns.
    kinds = tuple(kind for kind in known.kinds if kind in alert.kinds) or known.kinds
    if has_new_kind or alert.is_acknowledged or not known.kinds:
        kinds = alert.kinds
    if known.cause and alert.cause:
        known = replace(
            alert, text=known.text, summary=known.summary
        )  # these can change with every check
    known = replace(
        known,
        kinds=kinds,
        series=alert.series,
        expires_unix_ms=alert.expires_unix_ms,
        count=record.alert.count or alert.count,  # 0.11.0 stored no count
    )
    return replace(
        record,
        alert=known,
        seen_extent=extent if is_event and extent != known.own_extent else (),
        has_new_kind=(record.has_new_kind or has_new_kind) and not alert.is_acknowledged,
        pause_ms=FIRST_PAUSE_MS if is_repaired else record.pause_ms,
    )
