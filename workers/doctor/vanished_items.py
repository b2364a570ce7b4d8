"""Reports the items that a run has processed, and that a correction has since removed."""

from coord.doctor.finding import Finding, Subject, see, warning
from coord.workers.jobs.job_space import JobSpace
from coord.workers.overview.values import Overview
from coord.workers.pipelines.items.vanished import VanishedItems, read_vanished


async def find_vanished_items(job_space: JobSpace, overview: Overview) -> list[Finding]:
    """Return a warning for each stage and period. It stays until a person acknowledges it."""
    return [_build_finding(entry) for entry in await read_vanished(job_space)]


def _build_finding(entry: VanishedItems) -> Finding:
    run = entry.run
    items = "1 item" if entry.count == 1 else f"{entry.count} items"
    text = (
        f"stage {entry.stage} has processed {items} for {run.covered or run} that its last run no "
        "longer has. Undo that work, and acknowledge this"
    )
    remedy = see(f"pipeline show {entry.pipeline}")
    scope = f"{entry.pipeline}.{entry.stage}"
    finding = warning(
        Subject("schedule", run.schedule), text, ", ".join(entry.items), scope=scope, remedy=remedy
    )
    return finding.named("vanished_items", entry.count)
