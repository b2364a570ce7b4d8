"""Skips, moves, and timed pauses. Pure functions.

All three are gaps in the calendar of a rule, in which no run starts automatically. A skipped time
is no longer a scheduled time, and the next run's interval includes it. A paused time is a hole; see
`times.unpaused`.
"""

from itertools import islice

from msgspec.structs import replace

from coord.errors import Misuse, Refused
from coord.workers.schedules.schedule import Rule, Schedule
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.times import COUNT_MAX, dues, iso, next_due, with_gaps

PAST_GAPS_KEPT = 20  # so that recent days do not look like holes
SKIPPED_MAX = 100  # how many skipped times are listed
LEFT_OUT = "x-left-out"  # the remark in which an export names what it lacks, such as gaps


def gaps_of(rule: Rule) -> tuple[Gap, ...]:
    """Return the gaps of a rule, past ones too."""
    return rule.calendar.gaps if rule.calendar else ()


def without_stops(rule: Rule) -> Rule:
    """Return a rule without its skips and pauses, but with its moves."""
    if not gaps_of(rule):
        return rule
    return with_gaps(rule, (gap for gap in gaps_of(rule) if gap.kind == "move"))


def moves_of(rule: Rule) -> dict[int, int]:
    """Return the new time of each moved occurrence, by its time under the rule."""
    return {gap.first_unix_ms: gap.to_unix_ms for gap in gaps_of(rule) if gap.kind == "move"}


def is_skipped(rule: Rule, unix_ms: int) -> bool:
    """Tell whether a skip covers a time."""
    return any(gap.kind == "skip" and gap.covers(unix_ms) for gap in gaps_of(rule))


def paused_until(rule: Rule, now_unix_ms: int) -> int | None:
    """Return the end of the rule's timed pause; None if no such pause is in effect."""
    lasts = (gap.last_unix_ms for gap in gaps_of(rule) if gap.kind == "pause")
    return next((last + 1 for last in lasts if last > now_unix_ms), None)


def skipped_due_times(rule: Rule, now_unix_ms: int) -> list[int]:
    """Return up to `SKIPPED_MAX` upcoming times that are skipped, earliest first."""
    if not gaps_of(rule):
        return []
    unstopped_rule = without_stops(rule)
    skipped_times = (
        *dues(unstopped_rule, max(now_unix_ms, gap.first_unix_ms - 1), gap.last_unix_ms)
        for gap in gaps_of(rule)
        if gap.kind == "skip"
    )
    return sorted(set(islice(skipped_times, SKIPPED_MAX)))


def describe_upcoming_gaps(rule: Rule, now_unix_ms: int) -> str:
    """Describe a rule's current pause and upcoming skips and moves; "" if there are none."""
    until = paused_until(rule, now_unix_ms)
    skipped = skipped_due_times(rule, now_unix_ms)
    pause = [f"its pause until {iso(until, rule.zone)}"] if until else []
    skips = [f"its skip of {iso(due, rule.zone)}" for due in skipped]
    moves = [
        f"its move of {iso(slot, rule.zone)} to {iso(due, rule.zone)}"
        for slot, due in moves_of(rule).items()
        if max(slot, due) > now_unix_ms
    ]
    return ", ".join([*pause, *skips, *moves])


def with_skip(schedule: Schedule, due: int, now_unix_ms: int) -> Schedule:
    """Return the schedule with a skip of one scheduled time, given in Unix milliseconds.

    Raises:
        Refused: `due` is not an upcoming scheduled time.
    """
    rule = schedule.rule
    if due in skipped_due_times(rule, now_unix_ms):
        return schedule
    if due <= now_unix_ms or next_due(rule, due - 1) != due:
        why = "has passed" if due <= now_unix_ms else f"is not a due time of {schedule.name}"
        raise Refused(f"{iso(due, rule.zone)} {why}; nothing was skipped")
    return with_added_gap(schedule, Gap.skip(due), now_unix_ms)


def without_skip(schedule: Schedule, due_unix_ms: int, now_unix_ms: int) -> Schedule:
    """Return a schedule without the skip of one upcoming scheduled time."""
    if due_unix_ms <= now_unix_ms or not is_skipped(schedule.rule, due_unix_ms):
        return schedule
    exact_gaps = gaps_of(with_exact_skips(schedule.rule, now_unix_ms))
    other_gaps = (gap for gap in exact_gaps if gap != Gap.skip(due_unix_ms))
    return replace(schedule, rule=with_gaps(schedule.rule, other_gaps))


def with_exact_skips(rule: Rule, now_unix_ms: int) -> Rule:
    """Return a rule with one skip for each upcoming skipped time; 0.7.0 skipped whole periods."""
    exact_gaps: list[Gap] = []
    for gap in gaps_of(rule):
        if gap.kind != "skip" or gap.last_unix_ms <= max(gap.first_unix_ms, now_unix_ms):
            exact_gaps.append(gap)
            continue
        if gap.first_unix_ms <= now_unix_ms:
            exact_gaps.append(replace(gap, last_unix_ms=now_unix_ms))
        exact_gaps += [
            Gap.skip(due) for due in skipped_due_times(rule, now_unix_ms) if gap.covers(due)
        ]
    return with_gaps(rule, exact_gaps)


def with_pause_until(schedule: Schedule, until_unix_ms: int, now_unix_ms: int) -> Schedule:
    """Return the schedule paused until a time, which replaces any other pause.

    Raises:
        Misuse: that time has passed.
    """
    if until_unix_ms <= now_unix_ms + 1:
        detail = f"until {iso(until_unix_ms, schedule.rule.zone)}: that time has passed"
        raise Misuse(detail)
    if paused_until(schedule.rule, now_unix_ms) == until_unix_ms and not schedule.paused:
        return schedule
    resumed = replace(end_gaps(schedule, "pause", now_unix_ms), paused=False)
    return with_added_gap(resumed, Gap("pause", now_unix_ms + 1, until_unix_ms - 1), now_unix_ms)


def copy_of(schedule: Schedule, now_unix_ms: int) -> Schedule:
    """Return a copy without gaps, which is paused if the original has any kind of pause."""
    is_paused = schedule.paused or paused_until(schedule.rule, now_unix_ms) is not None
    return replace(schedule, rule=with_gaps(schedule.rule, ()), paused=is_paused)


def with_added_gap(schedule: Schedule, gap: Gap, now_unix_ms: int) -> Schedule:
    """Return the schedule with one more gap, keeping only `PAST_GAPS_KEPT` past gaps."""
    past_gaps = [old_gap for old_gap in gaps_of(schedule.rule) if old_gap.end_unix_ms < now_unix_ms]
    kept_gaps = [
        old_gap for old_gap in gaps_of(schedule.rule) if old_gap not in past_gaps[:-PAST_GAPS_KEPT]
    ]
    return replace(schedule, rule=with_gaps(schedule.rule, [*kept_gaps, gap]))


def end_gaps(schedule: Schedule, kind: str, now_unix_ms: int) -> Schedule:
    """Return the schedule with all gaps of one kind cut off at now; their past part stays."""
    gaps = [
        replace(gap, last_unix_ms=min(gap.last_unix_ms, now_unix_ms)) if gap.kind == kind else gap
        for gap in gaps_of(schedule.rule)
    ]
    nonempty_gaps = (gap for gap in gaps if gap.first_unix_ms <= gap.last_unix_ms)
    return replace(schedule, rule=with_gaps(schedule.rule, nonempty_gaps))


def only_adds_skips(old: Rule, new: Rule, after_unix_ms: int) -> bool:
    """Tell whether further skips are the only difference between two rules after a time."""
    changed = {gap for gap in {*gaps_of(old)} ^ {*gaps_of(new)} if gap.end_unix_ms > after_unix_ms}
    are_new_skips = all(gap.kind == "skip" and gap in gaps_of(new) for gap in changed)
    return are_new_skips and with_gaps(old, ()) == with_gaps(new, ())


def agree_until(old: Rule, new: Rule, after_unix_ms: int, until_unix_ms: int) -> bool:
    """Tell whether two rules differ at most in calendars, and have equal times in a period.

    Different rules with `COUNT_MAX` or more times in the period never agree.
    """
    if old == new or replace(old, calendar=new.calendar) != new:
        return old == new
    old_times, new_times = (
        list(islice(dues(rule, after_unix_ms, until_unix_ms), COUNT_MAX)) for rule in (old, new)
    )
    return old_times == new_times and len(old_times) < COUNT_MAX
