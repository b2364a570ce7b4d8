"""Compares a program's effects with its intents. It knows neither the program's code nor coord's.

A cell gets the worst verdict of its faults. `Fault` says what each of them means.
"""

from collections import Counter
from collections.abc import Iterable
from enum import Enum, StrEnum
from math import inf

from tests.scorecard.program import PATIENCE
from tests.scorecard.situations import DAY, HOUR, MINUTE, ServiceError, Trouble
from tests.scorecard.world import Effect, Intent, World

ON_TIME = 6 * MINUTE
HANDLER_DELAY = 5 * MINUTE  # a step is retried for so long before a named error reaches `except`
GIVING_UP_TIME = 3 * HOUR  # by this time after a program's patience, its retries have ended
CALLS_FACTOR_MAX = 3
LONGEST_WAIT = 10 * MINUTE  # of the documented backoff


class Verdict(Enum):
    """From the worst to the best. Any harm is worse than all delays, so they are never added up."""

    HARM = "HARM"
    SILENT = "SILENT"
    LATE = "late"
    HOLDS = "holds"


class Fault(StrEnum):
    """What can be wrong in a cell. A *temporary* failure ends within `Program.patience`."""

    LOST = "lost"
    """An effect never happens, although its input works or fails only temporarily.

    It does not matter whether the doctor reports the dead job.
    """
    UNTOLD = "untold"
    """An effect needs a repair or a backfill, and the doctor reports nothing."""
    PARTIAL = "partial"
    """A result lacks an input that it needs, or one that fails only temporarily."""
    WRONG = "wrong"
    """Something happens that nobody has asked for."""
    UNDO = "undo"
    FALLBACK = "fallback"
    ALARM = "alarm"
    """Such a reaction runs for a temporary failure, and the program has not named its error."""
    ORDER = "order"
    """An effect begins before an older one with the same key has ended."""
    REPEATED = "repeated"
    """An effect is repeated after it has succeeded, or after more than a day of failures."""
    CALLS = "calls"
    """A failing input gets more than three times the calls of the documented backoff."""
    NEEDLESS_WAIT = "needless wait"
    """An effect is late although nothing fails, or although the program has declared the error."""
    FALSE_ALARM = "false alarm"
    """The doctor reports a problem although there is none. It could then excuse any wait."""
    SILENT = "silent"
    """An effect is held up for more than six minutes, and the doctor reports nothing meanwhile."""
    LATE = "late"
    """An effect happens more than six minutes after it became possible, or waits for a person.

    The doctor reports a problem meanwhile. A reported wait that nothing could shorten is no fault.
    """

    @property
    def verdict(self) -> Verdict:
        return {Fault.SILENT: Verdict.SILENT, Fault.LATE: Verdict.LATE}.get(self, Verdict.HARM)


type Faults = dict[Fault, str]
"""The faults of a cell, each with its first example."""


def give_verdict(faults: Iterable[Fault]) -> Verdict:
    verdicts = (fault.verdict for fault in faults)
    return min(verdicts, key=list(Verdict).index, default=Verdict.HOLDS)


class Judge:
    """Finds the faults in a world that has been played."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._situation = world.situation
        self._intents = list(world.intents.values())
        self._ages = {intent.name: age for age, intent in enumerate(self._intents)}
        self._successes: dict[str, Effect] = {
            effect.name: effect for effect in reversed(world.effects) if not effect.has_raised
        }
        """The first success of each effect."""
        self._fallbacks = {
            intent.reacts_to: intent.name
            for intent in self._intents
            if intent.reaction == "fallback"
        }
        self._faults: Faults = {}

    def find_faults(self) -> Faults:
        self._check_counts()
        self._check_order()
        self._check_failed_calls()
        self._check_false_alarms()
        for intent in self._intents:
            if intent.reacts_to:
                self._check_reaction(intent)
            elif self._is_skipped_by_pause(intent):
                self._check_skipped(intent)
            else:
                self._check_inputs(intent)
                self._check_wait(intent, self._possible_at(intent), not self._is_hopeless(intent))
        return {fault: self._faults[fault] for fault in Fault if fault in self._faults}

    def _note(self, fault: Fault, example: str) -> None:
        self._faults.setdefault(fault, example)

    # --- checks of the whole cell ---

    def _check_counts(self) -> None:
        counts = Counter(effect.name for effect in self._world.effects if not effect.has_raised)
        for name, count in counts.items():
            if (intent := self._world.intents.get(name)) is None:
                self._note(Fault.WRONG, f"{name} was not intended")
                continue
            # The late retry of a poll reads the present, and so looks like the next poll.
            may_have_late_retry = (
                intent.is_scheduled
                and intent.relation == "replaces"
                and any(map(self._has_only_failed, self._list_older(intent)[-1:]))
            )
            if count > 1 + may_have_late_retry:
                self._note(Fault.REPEATED, f"{name} happened {count} times")

    def _check_order(self) -> None:
        effects = self._world.effects
        last_ends = {effect.name: effect.end for effect in effects}
        for effect in effects:
            for intent in self._look_up([effect.name]):
                for older in self._list_older(intent):
                    if effect.start < last_ends.get(older.name, -inf):
                        self._note(Fault.ORDER, f"{older.name} ended after {intent.name} began")

    def _check_failed_calls(self) -> None:
        for name, times in self._world.failure_times.items():
            documented = [_count_documented_calls(time - times[0]) for time in times]
            if any(calls > CALLS_FACTOR_MAX * due for calls, due in enumerate(documented, 1)):
                self._note(Fault.CALLS, f"{name} got {len(times)} instead of {documented[-1]}")
            if self._situation.fails_after_effect and (span := times[-1] - times[0]) > DAY:
                self._note(Fault.REPEATED, f"{name} happened again after {_format(span)}")

    def _check_false_alarms(self) -> None:
        if self._situation.trouble is Trouble.NONE:
            for problems in filter(None, self._world.problems.values()):
                self._note(Fault.FALSE_ALARM, problems[0])

    # --- checks of one intent ---

    def _check_reaction(self, intent: Intent) -> None:
        cause = self._world.intents[intent.reacts_to]
        if intent.name in self._successes:
            if not (self._is_hopeless(cause) or self._is_given_up_on_request(cause)):
                failed_for = _format(self._works_at(cause) - cause.due)
                example = f"{intent.name} ran, although {cause.name} works after {failed_for}"
                self._note(Fault(intent.reaction), example)
        elif self._is_reaction_overdue(intent, cause):
            self._note(Fault.LOST, f"{intent.name} never happened")
        if self._works_at(cause) == inf:
            self._check_wait(intent, intent.due, is_owed=False)

    def _check_skipped(self, intent: Intent) -> None:
        if intent.name in self._successes:
            self._note(Fault.WRONG, f"{intent.name} was paused, but ran later")
        elif intent.relation != "replaces" and intent.due not in self._world.holes:
            self._note(Fault.LOST, f"{intent.name} is no hole, and cannot be backfilled")

    def _check_inputs(self, intent: Intent) -> None:
        if (effect := self._successes.get(intent.name)) is None:
            return
        usable = [used for used in self._look_up(intent.uses) if not self._is_hopeless(used)]
        for source in [*self._look_up(intent.needs), *usable]:
            if self._first_end(self._list_substitutes(source)) > effect.start:
                self._note(Fault.PARTIAL, f"{intent.name} happened without {source.name}")

    def _check_wait(self, intent: Intent, possible_at: float, is_owed: bool) -> None:
        world = self._world
        awaited_from = world.awaited_from(intent)
        served_at = self._served_at(intent)
        if min(served_at, world.end) - awaited_from <= ON_TIME:
            return
        is_late = min(served_at, world.end) - possible_at > ON_TIME
        if served_at == inf:
            is_reported = bool(world.problems[world.end])
            example = f"{intent.name} never happened"
            if is_owed and is_late:
                self._check_missing(intent, is_reported)
        else:
            is_reported = any(
                found for time, found in world.problems.items() if awaited_from < time <= served_at
            )
            example = f"{intent.name} took {_format(served_at - awaited_from)}"
        if is_late and (self._situation.is_declared or self._situation.trouble is Trouble.NONE):
            self._note(Fault.NEEDLESS_WAIT, example)
        elif not is_reported:
            self._note(Fault.SILENT, example)
        elif is_late:
            self._note(Fault.LATE, example)

    def _check_missing(self, intent: Intent, is_reported: bool) -> None:
        """Check that an effect which could have happened is only waiting for a person."""
        world = self._world
        is_repairable = not world.repaired.isdisjoint(self._list_substitutes(intent))
        if times := world.failure_times.get(intent.name):
            tried_for = _format(times[-1] - times[0])
            self._note(Fault.LOST, f"{intent.name} was given up after {tried_for}")
        elif not (is_repairable or intent.due in world.holes):
            self._note(Fault.LOST, f"{intent.name} never happened")
        elif not is_reported:
            self._note(Fault.UNTOLD, f"{intent.name} waits for a person")

    # --- questions about failures ---

    def _works_at(self, intent: Intent) -> float:
        """Return when the trouble no longer prevents an effect itself."""
        is_refused = intent.is_call and self._world.fails(intent.name, intent.due)
        return self._situation.ends if is_refused else self._world.awaited_from(intent)

    def _is_hopeless(self, intent: Intent) -> bool:
        """Return whether a call fails for longer than the program must wait."""
        failed_for = self._works_at(intent) - self._world.awaited_from(intent)
        return failed_for > self._world.program.patience

    def _has_only_failed(self, intent: Intent) -> bool:
        return intent.name in self._world.failure_times and intent.name not in self._successes

    def _is_given_up_on_request(self, intent: Intent) -> bool:
        """Return whether a call has failed for five minutes with an error that `except` names."""
        return (
            intent.name in self._world.failure_times
            and isinstance(self._situation.make_error(), self._world.program.gives_up_on)
            and self._works_at(intent) - intent.due > HANDLER_DELAY
        )

    def _is_reaction_overdue(self, intent: Intent, cause: Intent) -> bool:
        # After the error of a library, also a wrapped one, a person decides about the undos.
        error = self._situation.make_error()
        if intent.reaction == "undo" and not isinstance(error.__cause__ or error, ServiceError):
            return False
        given_up_at = cause.due + self._world.program.patience + GIVING_UP_TIME
        return self._has_only_failed(cause) and given_up_at < self._world.end

    def _is_skipped_by_pause(self, intent: Intent) -> bool:
        is_paused = intent.is_scheduled and self._situation.has(Trouble.PAUSE, intent.due)
        return is_paused and not self._world.program.catches_up_pause

    # --- questions about related effects ---

    def _look_up(self, names: Iterable[str]) -> list[Intent]:
        return [self._world.intents[name] for name in names if name in self._world.intents]

    def _list_older(self, intent: Intent) -> list[Intent]:
        """Return the earlier intents with the same key, oldest first."""
        earlier = self._intents[: self._ages[intent.name]] if intent.key else []
        return [other for other in earlier if other.key == intent.key]

    def _list_substitutes(self, intent: Intent) -> list[str]:
        """Return the effects of which any one fulfils an intent, including its own."""
        if intent.relation not in ("replaces", "merges"):
            return [intent.name]
        # Brief trouble must change nothing. Otherwise a newer input may take the place of a failed
        # one, if it comes while retries would still be running.
        duration = self._situation.duration
        newer_by_max = 0 if duration <= ON_TIME else PATIENCE if duration <= PATIENCE else inf
        substitutes = [
            other.name
            for other in self._intents[self._ages[intent.name] :]
            if other.key == intent.key and other.due - intent.due <= newer_by_max
        ]
        if intent.relation == "merges":
            substitutes += (
                older.name
                for older in self._list_older(intent)
                if intent.due <= self._first_end([older.name]) < inf
            )
        return substitutes

    def _first_end(self, names: Iterable[str]) -> float:
        """Return when the first of some effects has succeeded."""
        ends = (self._successes[name].end for name in names if name in self._successes)
        return min(ends, default=inf)

    def _served_at(self, intent: Intent) -> float:
        """Return when an effect, a substitute or its fallback has succeeded."""
        fallback = self._fallbacks.get(intent.name, intent.name)
        return self._first_end([*self._list_substitutes(intent), fallback])

    def _possible_at(self, intent: Intent) -> float:
        """Return when an effect could have happened, given those that come before it."""
        times = [self._works_at(intent), *map(self._served_at, self._look_up(intent.needs))]
        predecessors = self._list_older(intent) if intent.relation == "follows" else []
        for awaited in [*self._look_up(intent.uses), *predecessors]:
            times += {self._works_at(awaited), self._served_at(awaited)} - {inf}
        return max(times)


def _count_documented_calls(seconds: float) -> int:
    """Return the number of attempts in a period, with waits that begin at a second and double."""
    calls = 1
    while (seconds := seconds - min(2 ** (calls - 1), LONGEST_WAIT)) >= 0:
        calls += 1
    return calls


def _format(seconds: float) -> str:
    return f"{seconds / HOUR:.1f} h" if seconds >= 2 * HOUR else f"{seconds / MINUTE:.0f} min"
