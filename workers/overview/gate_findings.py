"""Findings about gates. One that holds jobs back until its condition is met is healthy."""

from collections.abc import Iterable, Iterator

from coord.diagnostics.finding import Finding, warning
from coord.durations import span_text
from coord.workers.gates.conditions import Time, Waited, leaves
from coord.workers.jobs.queues import QueueView, waited_ms
from coord.workers.overview.run_health import STALLED_MS, RunHealth


def gate_findings(
    health: RunHealth, queues: Iterable[QueueView], now_unix_ms: int
) -> Iterator[Finding]:
    """Yield the gates that are stuck, have stalled, or no longer check their condition."""
    for name, why in health.gates:
        yield warning(f"gate {name}", f"{why}; see coord gate show {name}").named("stuck")
    for gate, state in health.open:
        if state.by_hand and gate.rearm != "never":
            since = span_text(now_unix_ms - state.since_unix_ms)
            text = f"was opened by hand {since} ago, and lets every job pass until it is shut"
            found = warning(f"gate {gate.name}", f"{text}; see coord gate show {gate.name}")
            yield found.named("held_open", state.openings)
    views = {each.name: each for each in queues}
    for shut in health.shut:
        gate, view = shut.gate, views.get(shut.gate.queue)
        if view is None or any(isinstance(it, Time | Waited) for it in leaves(gate.condition)):
            continue
        held_ms = min(waited_ms(view, now_unix_ms), now_unix_ms - shut.state.since_unix_ms)
        if held_ms > STALLED_MS and not shut.state.has_failed:
            text = f"has held jobs back for {span_text(held_ms)}; see coord gate show {gate.name}"
            yield warning(f"gate {gate.name}", text).named("stalled", shut.state.openings)
