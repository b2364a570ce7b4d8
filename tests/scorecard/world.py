"""What a program of the scorecard uses: an outside service, and a list of its intended effects."""

from datetime import datetime
from typing import Literal

from attrs import frozen

from coord.workers import App, Kit
from tests.scorecard.situations import EPOCH, TROUBLE_BEGINS, Situation, Trouble

type Relation = Literal["", "replaces", "needs", "follows"]
type Reaction = Literal["", "undo", "fallback", "alarm"]


@frozen
class Intent:
    """An effect that a program is meant to have.

    Attributes:
        name: the name of the effect. That of a call is "TICK.PART", such as "3.0".
        due: when it could happen if nothing went wrong.
        is_call: whether it is a call of the service. Other effects cannot fail.
        is_scheduled: whether a schedule causes it.
        key, relation: what it means for the older effects with the same key.
        needs: effects without which it must not happen.
        uses: effects that it waits for, although it tolerates their failure.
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
    time: float
    has_raised: bool = False


class World:
    """One program in one situation, with everything that was observed."""

    kit: Kit

    def __init__(self, situation: Situation, interval: int, traits: frozenset[str]) -> None:
        self.app = App(include=["tests.scorecard.programs"])
        self.situation = situation
        self.interval = interval
        self.traits = traits
        self.end = 0
        self.is_correcting = False
        self.intents: dict[str, Intent] = {}
        self.effects: list[Effect] = []
        self.call_times: dict[str, list[float]] = {}
        self.problems: dict[float, list[str]] = {}
        """What the doctor has reported, by time."""
        self.holes: set[float] = set()
        """The scheduled times that are listed as holes, or that a backfill would run."""

    @property
    def now(self) -> float:
        return self.kit.now_unix_ms / 1000 - EPOCH.timestamp()

    def tick(self, moment: datetime | None = None) -> int:
        """Return the number of the last tick up to a moment, by default the present."""
        time = self.now if moment is None else (moment - EPOCH).total_seconds()
        return int(time // self.interval)

    def is_bad(self, item: str) -> bool:
        tick, _, part = item.partition(".")
        if not (self.situation.trouble is Trouble.BAD_INPUT and tick.isdigit() and part == "0"):
            return False
        if bad_interval := self.situation.bad_interval:
            return int(tick) * self.interval % bad_interval == 0
        return tick == "0"

    # --- effects ---

    def call(self, *items: str) -> None:
        """Send items to the service, which accepts all or none of them."""
        situation = self.situation
        for item in items:
            self.call_times.setdefault(item, []).append(self.now)
        is_down = (
            situation.trouble is Trouble.OUTAGE and TROUBLE_BEGINS <= self.now < situation.ends
        )
        if situation.is_partial:
            is_down &= any(item.endswith(".0") for item in items)
        will_raise = is_down or any(self.is_bad(item) for item in items)
        if situation.fails_after_effect or not will_raise:
            self.effects += (Effect(item, self.now, will_raise) for item in items)
        if will_raise:
            raise situation.make_error()

    def record(self, name: str) -> None:
        """Have an effect that cannot fail."""
        self.effects.append(Effect(name, self.now))

    # --- intents ---

    def intend(self, name: str, tick: int, **details) -> str:
        """State that an effect should happen, and return its name."""
        due = tick * self.interval if details.get("is_scheduled") else self.now
        self.intents.setdefault(name, Intent(name, due, **details))
        return name

    def new_items(self, tick: int, count: int = 1, **details) -> tuple[str, ...]:
        """Return the inputs of a tick, each of which should be sent to the service."""
        names = (f"{tick}.{part}" for part in range(count))
        return tuple(self.intend(name, tick, is_call=True, **details) for name in names)

    def new_keyed_items(
        self, tick: int, keys: list[str], relation: Relation, **details
    ) -> dict[str, str]:
        """Like `new_items`, but return one input for each key, mapped to that key."""
        if self.is_correcting:
            items = {f"{tick}.0+": keys[0]}
        else:
            items = {f"{tick}.{part}": key for part, key in enumerate(keys)}
        for item, key in items.items():
            older = tuple(intent.name for intent in self.intents.values() if intent.key == key)
            needs = older[-1:] if relation == "needs" else ()
            self.intend(
                item, tick, is_call=True, key=key, relation=relation, needs=needs, **details
            )
        return items
