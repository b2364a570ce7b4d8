"""The test kit with a worker that can die between any two writes to the store."""

import hashlib
import logging
import time
import traceback
from collections import Counter
from collections.abc import Callable, Sequence
from random import Random
from typing import Protocol

from structlog.testing import capture_logs

from coord.client import ops
from coord.protocol.requests import LeaseRevoke, RangeReply
from coord.workers.app.app import App
from coord.workers.testing.kit import Kit
from coord.workers.testing.kit_calls import Driver
from coord.workers.testing.kit_world import KitWorld
from coord.workers.worker.shutdown import Urgency
from simulation.cluster.campaign import Outcome
from simulation.cluster.violation import Violation


class Story(Protocol):
    """An application and its operator, to be played in a `MortalKit`."""

    app: App
    counts: Counter[str]
    trace: list[str]
    cut_off: list[bytes]

    def dies(self, has_jobs: bool) -> bool:
        """Decide whether the worker dies before its next write."""

    def live(self, kit: Kit) -> None:
        """Play the story, and raise Violation if a rule is broken."""


class SeededStory:
    """The base of a `Story` that draws its events from a seed, and writes them to its trace."""

    def __init__(
        self,
        name: str,
        seed: int,
        show: Callable[[str], None] | None,
        death_rates: Sequence[float],
    ) -> None:
        """Draw the probability that the worker dies before a write from `death_rates`."""
        self.app = App()
        self.counts: Counter[str] = Counter()
        self.trace: list[str] = []
        self.cut_off: list[bytes] = []
        self._name = name
        self._show = show
        self._random = Random(f"{seed}/{name}")
        self._deaths = Random(f"{seed}/deaths")
        self._death_rate = self._deaths.choice(death_rates)

    def _note(self, event: str, *details: object) -> None:
        self.trace.append(" ".join(map(str, (event, *details))))
        self.counts[f"{self._name} nights: {event}"] += 1
        if self._show:
            self._show(self.trace[-1])


def run_story(seed: int, story: Story, start: str) -> Outcome:
    """Play the story of a seed from a start time, and return its outcome."""
    started = time.monotonic()
    failure = ""
    logging.disable(logging.ERROR)  # jobs die on purpose
    try:
        with (
            capture_logs(),
            MortalKit(story.app, start, story.dies, story.cut_off) as kit,
        ):
            story.live(kit)
    except Violation as violation:
        failure = f"Violation: {violation}"
    except Exception:  # noqa: BLE001 - a finding
        failure = traceback.format_exc()
    finally:
        logging.disable(logging.NOTSET)
    digest = hashlib.sha256(repr(story.trace).encode()).hexdigest()[:32]
    return Outcome(seed, failure, dict(story.counts), digest, time.monotonic() - started)


class MortalKit(Kit):
    """A kit that calls `dies(has_jobs)` before each write of a running worker.

    `cut_off` gets the key of each job of the default queue that the worker held at its death.
    """

    def __init__(
        self, app: App, start: str, dies: Callable[[bool], bool], cut_off: list[bytes]
    ) -> None:
        super().__init__(app, start=start, check_failures=False)
        self._dies = dies
        self._cut_off = cut_off

    def _new_world(self, driver: Driver | None = None) -> KitWorld:
        assert driver is not None
        world = _World(self._app, self._start, self._patience_s, driver.place, host=driver.host)
        world.dies = self._dies
        world.cut_off = self._cut_off
        return world


class _World(KitWorld):
    """A death ends the leases of the worker, which fences all that it still does."""

    dies: Callable[[bool], bool]
    cut_off: list[bytes]
    _is_dead = False

    def _on_write(self) -> None:
        super()._on_write()
        worker = self._worker
        sessions = self.cluster.sessions
        if worker is None or not sessions or self._is_dead:
            return
        held = self.cluster.store.read(ops.get(self.app.places.queue("default").held, prefix=True))
        assert isinstance(held, RangeReply)
        if self.dies(bool(held.kvs)):
            self._is_dead = True
            self.cut_off += (kv.key for kv in held.kvs)
            for session in sessions:
                self.cluster.write(LeaseRevoke(session.lease))
            self.cluster.notice_lost_sessions()
            worker.shutdown.request(Urgency.NOW)

    async def _run_until_idle(self, depth: int) -> None:
        await super()._run_until_idle(depth)
        while self._is_dead and not depth:
            await self._stop_worker()
            await self._start_worker()
            await super()._run_until_idle(depth)

    async def _start_worker(self) -> None:
        self._is_dead = False
        await super()._start_worker()
