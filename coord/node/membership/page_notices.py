"""What consoles and gateways have told this member about their certificates."""

from coord.protocol.frames import PAGE_NOTICE_MS, Hello

_PAGES_MAX = 16
_FORGET_MS = 3 * PAGE_NOTICE_MS


class RecentNotices[Notice]:
    """The latest notices of one kind. A sender repeats its notice for as long as it is true."""

    def __init__(self) -> None:
        self._heard_ms: dict[Notice, float] = {}

    def record(self, notice: Notice, now_ms: float) -> None:
        """Keep a notice. Anybody may send one, so their number is limited."""
        self._heard_ms.pop(notice, None)
        self._heard_ms[notice] = now_ms
        if len(self._heard_ms) > _PAGES_MAX:
            del self._heard_ms[next(iter(self._heard_ms))]

    def recent(self, now_ms: float) -> tuple[Notice, ...]:
        """Return the notices that are still being repeated."""
        return tuple(
            notice for notice, at_ms in self._heard_ms.items() if now_ms - at_ms < _FORGET_MS
        )


class PageNotices:
    """The pages that use a member's certificate, and those whose certificate expires soon."""

    def __init__(self) -> None:
        self.exposed = RecentNotices[str]()
        self.expiring = RecentNotices[tuple[str, str, int]]()

    def record(self, hello: Hello, now_ms: float) -> None:
        """Keep the notices in a greeting, if it has any."""
        if hello.exposed_page and hello.exposed_page.isprintable():
            self.exposed.record(hello.exposed_page, now_ms)
        if hello.page_certificate and "".join(hello.page_certificate[:2]).isprintable():
            self.expiring.record(hello.page_certificate, now_ms)
