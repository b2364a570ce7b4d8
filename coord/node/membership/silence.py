"""Logs once when a member becomes silent, and once when it is back."""

from collections.abc import Mapping

from coord.node.report import Report
from coord.raft.messages import Member

SILENT_TICKS = 250  # members introduce themselves every 50 ticks
_PAUSE_TICKS = 50


class SilenceLog:
    """The members that were logged as silent."""

    def __init__(self, own: int, tick_ms: float, report: Report) -> None:
        self._own = own
        self._report = report
        self._silent_ms = SILENT_TICKS * tick_ms
        self._pause_ms = _PAUSE_TICKS * tick_ms
        self._known_ms: dict[int, float] = {}  # since when a member is expected to be heard
        self._checked_ms = 0.0
        self._silent: dict[int, str] = {}

    def check(
        self, members: Mapping[int, Member], spoke_ms: Mapping[int, float], now_ms: float
    ) -> None:
        """Log changes; call this several times per second.

        Args:
            members: by node id, including this one.
            spoke_ms: when each was last heard from.
            now_ms: the time now.
        """
        if now_ms - self._checked_ms > self._pause_ms:
            self._known_ms.clear()  # this process was suspended and could not hear anybody
        self._checked_ms = now_ms
        for node, member in members.items():
            known_ms = self._known_ms.setdefault(node, now_ms)
            if node == self._own:
                continue
            is_silent = now_ms - max(spoke_ms.get(node, known_ms), known_ms) > self._silent_ms
            if is_silent and node not in self._silent:
                self._silent[node] = member.name
                self._report("member not reached", {"member": member.name})
            elif not is_silent and spoke_ms.get(node, 0.0) >= known_ms and node in self._silent:
                del self._silent[node]
                self._report("member reached again", {"member": member.name})
        for node in self._silent.keys() - members.keys():
            del self._silent[node]
