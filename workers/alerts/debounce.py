"""Ignores alerts that appear or disappear only briefly, as they do during a restart. No I/O.

Checks are counted instead of time, so a period in which nobody checked proves nothing. If slow
checks are several intervals apart and agree, each of those intervals counts as a check.

An alert stays open for two days while its failing worker is idle. Stopping a worker or a console
ends its alerts.
"""

from collections import Counter
from collections.abc import Mapping, Set

from coord.workers.alerts.alert import Alert
from coord.workers.alerts.check import Check


class Debouncer:
    """Confirms that an alert has begun or ended once enough checks have shown it."""

    def __init__(self, checks: int) -> None:
        self._checks = checks
        self._present = Counter[str]()
        self._absent = Counter[str]()
        # An alert does not depend on the checks that were failing when it was last found.
        self._found_without: dict[str, frozenset[str]] = {}

    @property
    def absent(self) -> set[str]:
        """The alerts that the latest check could have found, but did not."""
        return set(+self._absent)

    def observe(self, check: Check, active: Mapping[str, Alert]) -> tuple[set[str], set[str]]:
        """Return the names of the alerts that have begun, and of the `active` ones that have ended.

        A short absence does not reset the count, so a member that keeps crashing is reported.
        """
        failed_checks = check.failed_checks
        for name in check.alerts:
            self._found_without[name] = failed_checks
            was_present = name in self._present and name not in self._absent
            self._present[name] += check.intervals if was_present else 1
        missing = {*self._present, *active} - check.alerts.keys()
        self._absent = Counter({name: self._absent[name] for name in missing})
        if check.is_complete:
            for name in missing:
                may_be_hidden = not failed_checks.issubset(self._found_without.get(name, ()))
                if name in active and (may_be_hidden or not check.can_observe(name, active[name])):
                    self._absent[name] = 0
                else:
                    self._absent[name] += check.intervals if self._absent[name] else 1
        begun = _confirm(
            {name: self._present[name] for name in check.alerts if name not in active}, self._checks
        )
        ended = _confirm(
            {name: self._absent[name] for name in missing if name in active}, self._checks
        )
        for name in missing:
            if name in ended or self._absent[name] >= self._checks:
                del self._present[name]
                self._found_without.pop(name, None)
        return begun, ended


class Streaks:
    """Confirms a condition of alerts once enough checks in a row have shown it."""

    def __init__(self, checks: int) -> None:
        self._checks = checks
        self._counts: dict[str, int] = {}

    def observe(self, check: Check, names: Set[str]) -> set[str]:
        """Return the confirmed names among those that meet the condition in a check."""
        counts = self._counts
        self._counts = {
            name: counts[name] + check.intervals if name in counts else 1 for name in names
        }
        return _confirm(self._counts, self._checks)


def _confirm(counts: Mapping[str, int], checks: int) -> set[str]:
    """Return the names whose count is at most one short, once any count is sufficient."""
    if max(counts.values(), default=0) < checks:
        return set()
    # An incident can begin during a check. Its alerts still belong in one message.
    return {name for name, count in counts.items() if count >= max(1, checks - 1)}
