"""Programs that keep restarting with a cached configuration, also while there is no quorum.

A view never starts older than its saved copy, and never moves backwards. A view without an error
is at least as new as the store was at its start. A stale view catches up after the outage.

All programs share one cache file, so that it is often newer than the member that they reach.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from coord.errors import CoordError
from coord.recipes.config import Config
from coord.recipes.parts.view_cache import SavedCopy, ViewCache
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import CachedStart, Journal, ViewSample
from simulation.recipes.key_history import state_at, states

PREFIX = b"cached/"
_NAME = "switch"
_KEY = PREFIX + _NAME.encode()
_STAYING_SHARE = 0.2  # of the starts, which wait until they have caught up


class _InlineExecutor(ThreadPoolExecutor):
    """Calls functions immediately, because a thread would not follow the virtual time."""

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        outcome: Future[T] = Future()
        outcome.set_result(fn(*args, **kwargs))
        return outcome


class _SharedCache(ViewCache):
    """A cache whose file is in the journal."""

    def __init__(self, journal: Journal, start: CachedStart) -> None:
        super().__init__(Path("shared"), PREFIX)
        self._copies = journal.saved_copies
        self._start = start

    def load(self) -> SavedCopy | None:
        self._saved = self._copies[-1] if self._copies else None
        self._start.loaded = self._saved
        return self._saved

    def _write(self, copy: SavedCopy) -> None:
        self._copies.append(copy)


async def write(actor: Actor) -> None:
    """Keep changing the setting."""
    while not actor.is_over():
        try:
            await actor.client.put(_KEY, str(actor.rng.randrange(1_000_000)))
        except CoordError as error:
            actor.failed(error)
        await actor.think(5.0)


async def restart(actor: Actor) -> None:
    """Open the configuration again and again, and record what it shows."""
    asyncio.get_running_loop().set_default_executor(_InlineExecutor())
    while not actor.is_over():
        await _start(actor)
        await asyncio.sleep(actor.rng.uniform(0.0, 0.3))


async def _start(actor: Actor) -> None:
    start = CachedStart(actor.oracle.revision)
    actor.journal.cached_starts.append(start)
    config = Config(actor.client, PREFIX).patient()
    config._cache = _SharedCache(actor.journal, start)

    def sample() -> bool:
        is_stale = config.error is not None
        start.samples.append(ViewSample(config.revision, config.raw(_NAME), is_stale))
        return not is_stale

    async with config:
        sample()
        if actor.rng.random() < _STAYING_SHARE:
            await config.until(sample)


def check_starts(told: Observations) -> dict[str, int]:
    """Check the saved copies, and what each view showed, against the log."""
    truth = states(told.events, PREFIX)

    def check_value(what: object, revision: int, value: bytes | None) -> None:
        kv = state_at(truth, revision).get(_KEY)
        if value != (kv and kv.value):
            raise Violation(f"stale start: {what}, but the store had {kv}")

    for copy in told.journal.saved_copies:
        check_value(copy, copy.revision or 0, copy.values.get(_NAME))
    for start in told.journal.cached_starts:
        saved_revision = (start.loaded.revision or 0) if start.loaded else 0
        known_revision = saved_revision
        for sample in start.samples:
            revision = sample.revision or saved_revision  # 0 while it shows the saved copy
            check_value(sample, revision, sample.value)
            if revision < known_revision:
                raise Violation(f"stale start: {sample} is older than revision {known_revision}")
            if not sample.is_stale and revision < start.store_revision:
                raise Violation(f"stale start: {sample} has no error, in {start}")
            known_revision = revision
    stale = [
        start for start in told.journal.cached_starts if start.samples and start.samples[0].is_stale
    ]
    return {
        "stale starts from a member": sum(bool(start.samples[0].revision) for start in stale),
        "stale starts from the saved copy": sum(
            start.loaded is not None and not start.samples[0].revision for start in stale
        ),
        "stale starts that caught up": sum(not start.samples[-1].is_stale for start in stale),
    }
