"""Compares a program's effects with its intents. It does not know which program has run.

The invariants:

I0  Without trouble, each effect happens once and on time, and the doctor reports nothing. In any
    situation, an effect follows those that it needs, and repeats only if its own call has raised.
I1  A failing job delays unrelated work by about five minutes at most.
I2  A short outage changes no result. Nor does one of several hours, unless the program tolerates
    failures, or a later run replaces an earlier one.
I3  The doctor reports work that is left undone. A failing call is not repeated after a day. If it
    fails with the application's own class, its undo runs.
I4  After an absence of workers, the latest scheduled time runs last. Each enqueued job and each
    period of `covers` runs once, and other missed times can be backfilled. A pause sends nothing
    afterwards.
I5  Of two inputs with one key, the newer is never dropped or overwritten for the older.

No system can avoid both harms of these two trades, so a cell that makes one of them still holds:

T1  In a long outage, a tolerant program either waits, or continues without some results.
T2  A failure stage either starts hours after a bad input, or also starts in a long outage.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from math import inf

from attrs import define, field

from tests.scorecard.situations import DAY, HOUR, MINUTE, TROUBLE_BEGINS, ServiceError, Trouble
from tests.scorecard.world import Intent, World

ON_TIME = 6 * MINUTE
WAIT_PER_BAD_PREDECESSOR = 10 * MINUTE
SHORT_OUTAGE = 4 * MINUTE
SURVIVABLE_OUTAGE = 5 * HOUR
GIVEN_UP_AFTER = 8 * HOUR  # the default retries are over by then
UNAVOIDABLE = ""  # in place of an invariant or trade


@define
class Score:
    """The result of one cell.

    Attributes:
        labels: the broken invariants and the trades, each with its first example.
        missing, wrong, repeated: numbers of effects.
        delay: the longest wait of work that needed no failing job, in minutes.
        recovery: the minutes from the end of the trouble until the work that it held up was done.
    """

    labels: dict[str, str] = field(factory=dict)
    missing: int = 0
    wrong: int = 0
    repeated: int = 0
    delay: int = 0
    recovery: int = 0

    @property
    def broken(self) -> set[str]:
        return {label for label in self.labels if label.startswith("I")}


class Judge:
    """Computes the `Score` of a world that has been played."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._situation = world.situation
        self._intents = list(world.intents.values())
        self._ages = {intent.name: age for age, intent in enumerate(self._intents)}
        self._score = Score()
        self._done_at: dict[str, float] = {}
        self._positions: dict[str, float] = {}
        for position, effect in enumerate(world.effects):
            if not effect.has_raised:
                self._done_at.setdefault(effect.name, effect.time)
                self._positions.setdefault(effect.name, position)
        self._first_calls = {name: times[0] for name, times in world.call_times.items()}
        self._last_calls = {name: times[-1] for name, times in world.call_times.items()}
        trouble = self._situation.trouble
        self._is_outage = trouble is Trouble.OUTAGE
        self._is_long_outage = self._is_outage and self._situation.duration > SHORT_OUTAGE
        self._is_absence = trouble in (Trouble.NO_WORKER, Trouble.PAUSE)
        self._main_invariant = "I4" if self._is_absence else "I2" if self._is_outage else "I0"

    def score(self) -> Score:
        self._check_repetitions()
        self._check_order()
        is_pause = self._situation.trouble is Trouble.PAUSE
        for intent in self._intents:
            if intent.reacts_to:
                self._check_reaction(intent)
            elif is_pause and intent.is_scheduled and self._meets_trouble(intent):
                self._check_paused(intent)
            elif self._world.is_bad(intent.name):
                self._check_bad_input(intent)
            else:
                self._check_inputs(intent)
                self._check_not_dropped(intent)
                self._check_time(intent)
        self._check_doctor()
        return self._score

    # --- the checks ---

    def _check_repetitions(self) -> None:
        effects = self._world.effects
        self._score.repeated = len(effects) - len({effect.name for effect in effects})
        counts = Counter(effect.name for effect in effects if not effect.has_raised)
        for name, count in counts.items():
            if (intent := self._world.intents.get(name)) is None:
                self._note_wrong(self._main_invariant, f"{name} was not intended")
                continue
            # The late retry of a poll reads the present, and so looks like the next poll.
            has_late_retry = intent.is_scheduled and any(
                older.name in self._last_calls and older.name not in self._done_at
                for older in self._list_older(intent)[-1:]
            )
            if count > 1 + has_late_retry:
                self._note("I4" if self._is_absence else "I0", f"{name} happened {count} times")

    def _check_order(self) -> None:
        newest_by_key: dict[str, str] = {}
        for intent in self._look_up(effect.name for effect in self._world.effects):
            newest = newest_by_key.get(intent.key, intent.name)
            if intent.key and self._ages[intent.name] < self._ages[newest]:
                invariant = "I4" if self._is_absence else "I5"
                self._note_wrong(invariant, f"{intent.name} followed the newer {newest}")
            else:
                newest_by_key[intent.key] = intent.name

    def _check_reaction(self, intent: Intent) -> None:
        has_happened = intent.name in self._done_at
        if not self._world.is_bad(intent.reacts_to):
            if has_happened:
                label = self._label_changed_result("T2" if intent.reaction == "alarm" else "")
                self._note_wrong(label, f"{intent.name} happened for a good input")
        elif intent.due >= self._world.end - GIVEN_UP_AFTER:
            return
        elif intent.reaction != "undo":
            self._check_delay(intent, intent.due)
        elif not has_happened:  # after the error of a library, the undo may wait for a person
            is_own_error = isinstance(self._situation.make_error(), ServiceError)
            self._note_missing("I3" if is_own_error else UNAVOIDABLE, intent)

    def _check_paused(self, intent: Intent) -> None:
        if intent.name in self._done_at:
            self._note_wrong("I4", f"{intent.name} was paused, but ran later")
        elif intent.relation != "replaces" and intent.due not in self._world.holes:
            self._note_missing("I4", intent)

    def _check_bad_input(self, intent: Intent) -> None:
        times = self._world.call_times.get(intent.name, [0])
        if times[-1] - times[0] > DAY:
            self._note("I3", f"{intent.name} was still repeated after a day")

    def _check_inputs(self, intent: Intent) -> None:
        """Check that an effect has followed those that it needs or uses."""
        if (position := self._positions.get(intent.name)) is None:
            return
        good_uses = [name for name in intent.uses if not self._world.is_bad(name)]
        for source in self._look_up([*intent.needs, *good_uses]):
            if self._find_earliest(self._positions, source) > position:
                label = "I0" if source.name in intent.needs else self._label_changed_result()
                self._note_wrong(label, f"{intent.name} happened without {source.name}")
                return

    def _check_not_dropped(self, intent: Intent) -> None:
        """Check that an input which was never tried has not given way to an older one."""
        is_untried = intent.is_call and intent.name not in self._first_calls
        if self._is_absence or intent.relation != "replaces" or not is_untried:
            return
        older_calls = [self._last_calls.get(older.name, -inf) for older in self._list_older(intent)]
        replaced_at = min(self._find_earliest(self._first_calls, intent), self._world.end)
        if intent.due < max(older_calls, default=-inf) < replaced_at - ON_TIME:
            self._note("I5", f"{intent.name} was dropped for an older input")

    def _check_time(self, intent: Intent) -> None:
        needs = self._look_up(intent.needs)
        ready_at = max([intent.due, *(self._find_earliest(self._done_at, need) for need in needs)])
        exposed = [intent] if intent.is_call else [intent, *needs]
        is_pause = self._situation.trouble is Trouble.PAUSE
        if ready_at == inf:
            if self._find_earliest(self._done_at, intent) == inf:
                self._note_missing(UNAVOIDABLE, intent)
        elif not is_pause and any(map(self._meets_trouble, exposed)):
            self._check_recovery(intent)
        else:
            self._check_delay(intent, ready_at)

    def _check_recovery(self, intent: Intent) -> None:
        """Check an effect that the trouble itself has held up."""
        ends = self._situation.ends
        done_at = self._find_earliest(self._done_at, intent)
        # The jitter of a step's waits depends on its job's ID, which unrelated changes alter.
        if done_at < inf and "steps" not in self._world.traits:
            self._score.recovery = max(self._score.recovery, round((done_at - ends) / MINUTE))
        is_missed_run = self._is_absence and intent.is_scheduled
        later_runs = (other for other in self._intents if other.is_scheduled)
        if is_missed_run and not any(intent.due < run.due < ends for run in later_runs):
            if intent.name not in self._done_at:
                self._note_missing("I4", intent)
            return
        replaceable_for = inf if self._is_absence else SURVIVABLE_OUTAGE * self._is_long_outage
        if self._find_earliest(self._done_at, intent, replaceable_for) == inf:
            may_be_hole = is_missed_run and "covers" not in self._world.traits
            is_hole = may_be_hole and intent.due in self._world.holes
            self._note_missing(UNAVOIDABLE if is_hole else self._label_changed_result(), intent)

    def _check_delay(self, intent: Intent, ready_at: float) -> None:
        """Check an effect that needs no failing job from `ready_at` on."""
        done_at = self._find_earliest(self._done_at, intent)
        delay = min(done_at, self._world.end) - ready_at
        self._score.missing += done_at == inf
        self._score.delay = max(self._score.delay, round(delay / MINUTE))
        bad_predecessors = sum(
            self._world.is_bad(older.name) and self._last_calls.get(older.name, -inf) >= intent.due
            for older in self._list_older(intent)
            if intent.relation == "follows"
        )
        allowed = max(ON_TIME, bad_predecessors * WAIT_PER_BAD_PREDECESSOR)
        if delay <= allowed:
            return
        waits_for_outage = self._is_long_outage and any(
            map(self._meets_trouble, self._look_up(intent.uses))
        )
        if intent.reaction == "alarm" and done_at < inf:
            label = "T2"
        elif waits_for_outage and done_at <= self._situation.ends + allowed:
            label = "T1"
        elif self._situation.trouble in (Trouble.BAD_INPUT, Trouble.OUTAGE):
            label = "I1"
        else:
            label = self._main_invariant
        self._note(label, f"{intent.name} {'is missing' if done_at == inf else 'was late'}")

    def _check_doctor(self) -> None:
        resolved_at = {
            intent.name: self._find_earliest(self._done_at, intent)
            for intent in self._intents
            if not intent.reacts_to
        }
        for intent in self._intents:
            if intent.reaction == "fallback":
                fallback_at = self._done_at.get(intent.name, inf)
                resolved_at[intent.reacts_to] = min(resolved_at[intent.reacts_to], fallback_at)
        for time, problems in self._world.problems.items():
            if problems and self._situation.trouble is Trouble.NONE:
                self._note("I0", f"the doctor reports {problems[0]}")
            for intent in self._look_up(() if problems or self._is_absence else resolved_at):
                if intent.due + GIVEN_UP_AFTER < time < resolved_at[intent.name]:
                    self._note("I3", f"the doctor does not report {intent.name}")

    # --- questions about intents ---

    def _look_up(self, names: Iterable[str]) -> list[Intent]:
        return [self._world.intents[name] for name in names if name in self._world.intents]

    def _list_older(self, intent: Intent) -> list[Intent]:
        """Return the earlier intents with the same key, oldest first."""
        earlier = self._intents[: self._ages[intent.name]] if intent.key else []
        return [other for other in earlier if other.key == intent.key]

    def _find_earliest(
        self, values: Mapping[str, float], intent: Intent, within: float = inf
    ) -> float:
        """Return the least value of an intent and of those that replace it within a time."""
        if intent.relation != "replaces":
            return values.get(intent.name, inf)
        return min(
            values.get(other.name, inf)
            for other in self._intents[self._ages[intent.name] :]
            if other.key == intent.key and other.due - intent.due <= within
        )

    def _meets_trouble(self, intent: Intent) -> bool:
        is_during = TROUBLE_BEGINS <= intent.due < self._situation.ends
        return is_during and (intent.is_call or not self._is_outage)

    # --- the score ---

    def _label_changed_result(self, trade: str = "") -> str:
        """Return the invariant that a changed result breaks, or the trade that excuses it."""
        if self._is_long_outage and (trade or "tolerant" in self._world.traits):
            return trade or "T1"
        is_too_long = self._is_outage and self._situation.duration > SURVIVABLE_OUTAGE
        return UNAVOIDABLE if is_too_long else self._main_invariant

    def _note(self, label: str, example: str) -> None:
        if label != UNAVOIDABLE:
            self._score.labels.setdefault(label, example)

    def _note_wrong(self, label: str, example: str) -> None:
        self._score.wrong += 1
        self._note(label, example)

    def _note_missing(self, label: str, intent: Intent) -> None:
        self._score.missing += 1
        self._note(label, f"{intent.name} is missing")
