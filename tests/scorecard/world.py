"""What a program of the scorecard uses: an outside service, and a list of its intended effects."""

from collections.abc import Callable, Sequence
from datetime import datetime
from functools import partial
from typing import Literal

from attrs import frozen

from coord.workers import App
from tests.scorecard.fleet import Fleet
from tests.scorecard.program import Program
from tests.scorecard.situations import CALL_TIME, EPOCH, MINUTE, Situation, Trouble

type Relation = Literal["", "follows", "needs", "replaces", "merges"]
type Reaction = Literal["", "undo", "fallback", "alarm"]


@frozen
class Intent:
    """An effect that a program is meant to have.

    Attributes:
        name: the name of the effect. That of an input is "TICK.PART", such as "3.0".
        due: when it could happen if nothing went wrong.
        is_call: whether it is a call of the service. Other effects cannot fail.
        is_scheduled: whether a schedule causes it.
        key: effects with the same key must happen in the order of their intents.
        relation: what else it means for the older effects with its key. It `follows` them when they
            have succeeded or failed, `needs` them to succeed, or `replaces` them. With `merges`, it
            replaces them, and an older one that is still unfinished also replaces it.
        needs: effects without which it must not happen.
        uses: effects that it waits for, although it tolerates their permanent failure.
        reacts_to, reaction: it happens only if this call fails, as this kind of reaction.
    """

    name: str
    due: float
    is_call: bool = False
    is_scheduled: bool = False
    key: str = ""
    relation: Relation = ""
    needs: tuple[str, ...] = ()
    uses: tuple[str, ...] = ()
    reacts_to: str = ""
    reaction: Reaction = ""


@frozen
class Effect:
    """Something that has happened. If `has_raised`, the caller got an error nevertheless."""

    name: str
    start: float
    end: float
    has_raised: bool = False


class World:
    """One program in one situation, with everything that was observed until the time `end`."""

    def __init__(self, program: Program, situation: Situation, end: float) -> None:
        self.program = program
        self.situation = situation
        self.start = -program.interval - MINUTE
        self.end = end
        self.app = App(include=[program.declare.__module__])
        self.fleet = Fleet(self.app, EPOCH, self.start)
        self.job_options = (
            {"no_retry_for": [type(situation.make_error())]} if situation.is_declared else {}
        )
        self.job = partial(self.app.job, **self.job_options)
        """Programs declare their jobs with this decorator."""
        self.is_correcting = False
        self.on_intent: Callable[[Intent], object] = lambda intent: None
        self.on_failing_call: Callable[[], object] = lambda: None

        self.intents: dict[str, Intent] = {}
        self.effects: list[Effect] = []
        self.failure_times: dict[str, list[float]] = {}
        self.problems: dict[float, list[str]] = {}
        """What the doctor has reported, by time."""
        self.holes: set[float] = set()
        """The scheduled times that are listed as holes, or that a backfill would run."""
        self.repaired: set[str] = set()
        """The effects after the end, when the service works and a person has retried dead jobs."""

    @property
    def now(self) -> float:
        return self.fleet.now

    def tick(self, moment: datetime | None = None) -> int:
        """Return the number of the last tick up to a moment, by default the present."""
        time = self.now if moment is None else (moment - EPOCH).total_seconds()
        return int(time // self.program.interval)

    def awaited_from(self, intent: Intent) -> float:
        """Return when the wait for an effect begins. Nobody expects it while nothing can run."""
        absences = [Trouble.NO_WORKER, Trouble.NO_APPROVER]
        if intent.is_scheduled:
            absences.append(Trouble.PAUSE)
        is_postponed = any(self.situation.has(absence, intent.due) for absence in absences)
        return self.situation.ends if is_postponed else intent.due

    # --- effects ---

    def fails(self, item: str, time: float) -> bool:
        """Return whether the service refuses an input at a time."""
        situation = self.situation
        if not situation.has(Trouble.BAD_INPUT, time):
            return situation.has(Trouble.OUTAGE, time)
        tick, _, part = item.partition(".")
        if not (tick.isdigit() and part.isdigit() and int(part) < situation.bad_inputs):
            return False
        if situation.bad_interval:
            return int(tick) * self.program.interval % situation.bad_interval == 0
        return tick == "0"

    def call(self, *items: str) -> None:
        """Send inputs to the service, which accepts all or none of them."""
        if self.now > self.end or not any(self.fails(item, self.now) for item in items):
            self.record(*items)
            return
        start = self.now
        for item in items:
            self.failure_times.setdefault(item, []).append(start)
        self.on_failing_call()
        self.fleet.sleep(self.situation.failure_time)
        if self.situation.fails_after_effect:
            self.effects += (Effect(item, start, self.now, has_raised=True) for item in items)
        raise self.situation.make_error()

    def record(self, *names: str) -> None:
        """Have effects that cannot fail."""
        start = self.now
        self.fleet.sleep(CALL_TIME)
        if start > self.end:
            self.repaired.update(names)
        else:
            self.effects += (Effect(name, start, self.now) for name in names)

    def has_happened(self, name: str) -> bool:
        return any(effect.name == name and not effect.has_raised for effect in self.effects)

    # --- intents ---

    def intend(self, name: str, tick: int, **details) -> str:
        """State that an effect should happen, and return its name. See `Intent` for the details."""
        if name not in self.intents and self.now <= self.end:
            due = tick * self.program.interval if details.get("is_scheduled") else self.now
            self.intents[name] = Intent(name, due, **details)
            self.on_intent(self.intents[name])
        return name

    def new_items(self, tick: int, count: int = 1, **details) -> tuple[str, ...]:
        """Return the inputs of a tick, each of which should be sent to the service."""
        names = (f"{tick}.{part}" for part in range(count))
        return tuple(self.intend(name, tick, is_call=True, **details) for name in names)

    def new_keyed_items(
        self, tick: int, keys: Sequence[str], relation: Relation, first_part: int = 0, **details
    ) -> dict[str, str]:
        """Like `new_items`, but return one input for each key, mapped to that key."""
        if self.is_correcting:
            items = {f"{tick}.0+": keys[0]}
        else:
            items = {f"{tick}.{part}": key for part, key in enumerate(keys, first_part)}
        for item, key in items.items():
            older = tuple(intent.name for intent in self.intents.values() if intent.key == key)
            needs = older[-1:] if relation == "needs" else ()
            self.intend(
                item, tick, is_call=True, key=key, relation=relation, needs=needs, **details
            )
        return items
