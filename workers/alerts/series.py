"""Combines the runs of a pipeline that fail in the same stages into one alert. Pure functions."""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from coord.workers.alerts.alert import SEVERITIES, Alert
from coord.workers.alerts.check import Check
from coord.workers.alerts.errors import limit_kinds


def combine_series(check: Check, known: Mapping[str, Alert]) -> dict[str, Alert]:
    """Return the alerts of a check, with one for each series of failed runs.

    A series is the runs of one pipeline that failed in the same stages. Its alert keeps the name of
    its first run, the "leader", until the last run is repaired. Runs that 0.10.0 has already
    reported keep their own alerts, because those may have open incidents.

    Args:
        check: has an alert for each run.
        known: the receiver's open alerts, and those whose end it has not been told yet.
    """
    members = defaultdict[str, list[str]](list)
    for name in sorted(check.alerts):  # the oldest run first
        if series := check.alerts[name].series:
            members[series].append(name)
    alerts = {name: alert for name, alert in check.alerts.items() if not alert.series}
    effects = defaultdict[str, list[str]](list)
    for name, alert in alerts.items():
        effects[alert.cause].append(name)
    leaders = {alert.series: name for name, alert in known.items() if alert.series in members}
    taken = set(leaders.values())
    for series, names in members.items():
        available = [name for name in names if name not in taken]
        leader = leaders.get(series) or _choose_leader(available, known) or f"{names[0]}/{series}"
        separate = {name for name in available if name in known and name != leader}
        alerts |= {name: replace(check.alerts[name], series="") for name in separate}
        if combined := [name for name in names if name not in separate]:
            cause = _combine(check, combined)
            affected = [*effects[check.alerts[name].about] for name in names]
            alerts |= {name: replace(alerts[name], cause=cause.about) for name in affected}
            # Each change of severity pages, and the next failure would raise it again.
            if leader in known and known[leader].severity == "error":
                cause = replace(cause, severity="error")
            alerts[leader] = cause.with_effects(
                [alerts[name].about for name in affected],
                has_error=any(alerts[name].severity == "error" for name in affected),
            )
    return alerts


def _choose_leader(names: Sequence[str], known: Mapping[str, Alert]) -> str | None:
    """Return the run whose open alert is the most severe and newest, or else the oldest run."""
    if reported := [name for name in reversed(names) if name in known]:
        return min(reported, key=lambda name: SEVERITIES.index(known[name].severity))
    return next(iter(names), None)


def _combine(check: Check, names: Sequence[str]) -> Alert:
    """Return one alert for some runs. It describes the oldest that is not acknowledged."""
    names = [name for name in names if not check.alerts[name].is_acknowledged] or names
    runs = [check.alerts[name] for name in names]
    oldest = runs[0]
    summary = oldest.summary
    if later := len(runs) - 1:
        others = "has 1 later run" if later == 1 else f"have {later} later runs"
        summary += f", and so {others} (coord doctor lists them)"
    retries = sum(run.extent[2] for run in runs)
    failed_unix_ms = max(run.extent[3] for run in runs)
    return replace(
        oldest,
        text=summary + oldest.text.removeprefix(oldest.summary),
        summary=summary,
        extent=(len(runs), 0, retries, failed_unix_ms),
        expires_unix_ms=min(filter(None, (run.expires_unix_ms for run in runs)), default=0),
        kinds=limit_kinds(*run.kinds for run in runs),
    )
