"""Warns of an application's limits without a rule, and declarations without an effect."""

from coord.client.concurrency.beat import next_beat
from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.worker.children.child_pool import ChildPool
lazy from coord.workers.limits.store import LimitStore

LOOK_S = 2.0

log = EventLog("workers")


async def warn_of_declarations(
    client: JobClient, places: Places, pool: ChildPool, *, follows_reloads: bool
) -> None:
    """Log each warning once."""
    seen: set[tuple[str, str]] = set()
    logged: set[str] = set()
    while True:
        for warning in sorted(set(pool.application.unmatched_names) - logged):
            logged.add(warning)
            log.warning(warning)
        for name, complaint in sorted(set(pool.application.undeclared_limits) - seen):
            seen.add((name, complaint))
            try:
                has_rule = (await LimitStore(client, places).show(name)).rule is not None
            except CoordError:  # as far as this worker can tell, it has none
                has_rule = False
            if not has_rule:
                log.warning(complaint)
        if not follows_reloads:
            return
        await next_beat(LOOK_S)
