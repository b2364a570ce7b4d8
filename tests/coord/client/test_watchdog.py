"""The watchdog names the code that has blocked an event loop."""

from types import SimpleNamespace
from typing import Any

import pytest

from coord.client import watchdog
from coord.testing.local import in_loop


@in_loop
async def test_watchdog_reports_where_the_loop_was_last_blocked(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    client: Any = SimpleNamespace()
    kept: Any = SimpleNamespace(blocked_ms_max=500, ttl_ms=60_000, held_until_ms=0)
    dog = watchdog.Watchdog(client)

    async def blocked(since_ms: int, *places: str) -> str:
        monkeypatch.setattr(watchdog, "_place_of", lambda _, left=[*places]: left.pop(0))
        for late_ms in range(10_000, 10_000 * len(places) + 1, 10_000):
            client.now_ms, client.late_ms = (since_ms + late_ms).__float__, late_ms.__float__
            await dog._check([kept], kept.ttl_ms)
        return dog.why_not_renewed(kept, since_ms, client.now_ms()).partition(",")[0]

    assert await blocked(100_000, "setup", "parse", "parse", "parse", "recovered") == "parse"
    assert await blocked(200_000, "merge", "recovered") == "merge"
