"""The consoles and gateways that have told this member that they use a member's certificate."""

from coord.protocol.frames import PAGE_NOTICE_MS

_PAGES_MAX = 16
_FORGET_MS = 3 * PAGE_NOTICE_MS


class ExposedPages:
    """The latest of them; they repeat their notice."""

    def __init__(self) -> None:
        self._heard_ms: dict[str, float] = {}

    def record(self, page: str, now_ms: float) -> None:
        """Note a page. Anybody may name one, so their number is limited."""
        self._heard_ms.pop(page, None)
        self._heard_ms[page] = now_ms
        if len(self._heard_ms) > _PAGES_MAX:
            del self._heard_ms[next(iter(self._heard_ms))]

    def recent(self, now_ms: float) -> tuple[str, ...]:
        """Return those that still run."""
        return tuple(page for page, at_ms in self._heard_ms.items() if now_ms - at_ms < _FORGET_MS)
