"""Plays a story, which is an application with its operator, in a `MortalKit`."""

import hashlib
import logging
import time
import traceback
from collections import Counter
from collections.abc import Callable, Sequence
from random import Random
from typing import Protocol

from structlog.testing import capture_logs

from coord.workers.app.app import App
from coord.workers.testing.kit import Kit
from simulation.cluster.campaign import Outcome
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.mortal_kit import MortalKit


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
