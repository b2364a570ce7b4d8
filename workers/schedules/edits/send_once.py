"""Decides what an edit without `next_period` does to an occurrence that has already run.

It does not run again, with these exceptions:

- A new `at` asks for a new run. A one-time schedule therefore runs again when a program or
  `coord schedule set` gives it a new time. If it gets a recurring rule in this way, all times of
  that rule run. The console, `coord schedule edit`, `coord schedule import`, an undo and
  `next_period=True` are stricter: the schedule runs again only on another day, at a time that it
  has not had before. A push that was stopped halfway goes to the rest; see `repeated_sends`.
- A job can set its own next time. If a run changes the rule of its own schedule in Python, all
  future times of the new rule run. Pass `next_period=True` if the job only adjusts tomorrow's time.
  Any other program that chooses each next time should set `at`, or pass `next_period=False`.
- A short interval or a different function starts at its first new time. This applies when a program
  or `coord schedule set` changes the rule to an `every` below one day, or changes both the rule and
  the function. With `next_period=True`, an occurrence that has run is not repeated in these cases
  either.
- A much later day runs again, with a warning. This applies when a program or `coord schedule set`
  moves the rule more than 3 days later in its week, 14 in its month or 182 in its year, and at
  least halfway to its next time. It includes `undo` and imports in Python. Pass `next_period=True`
  to wait for the next period.
- A more frequent rule loses no run. An occurrence that has run counts only for a new time on its
  own day, and preferably for one that has passed. If 09:00 has run and you change the rule to 06:00
  and 11:00, then 11:00 runs. With 10:00 and 12:00, only 12:00 runs.
- A daily load misses no date. If a pipeline or a schedule with `overlap="queue_all"` moves from
  23:00 to 01:00, it runs at 01:00 in the same night, because that run has a new `ctx.run.day`.
  Other schedules wait for the next night.
- Rules that are due more than once an hour are not paired. Each of their times is a new occurrence.
"""

from coord.workers.functions.context import current_job
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.run_info import run_of
from coord.workers.schedules.occurrences.slots import pattern_of
from coord.workers.schedules.schedule import Every, Once, Schedule


def sends_once_by_default(old: Schedule, new: Schedule) -> bool:
    """Tell whether an edit by default keeps an occurrence from running a second time.

    It does not if the new times probably ask for further runs: with a one-time rule, an interval
    below a day, another function, or an edit by the schedule's own run.
    """
    if isinstance(old.rule, Once) or isinstance(new.rule, Once):
        return False
    if pattern_of(old.rule) == pattern_of(new.rule):
        return True  # keeps the protection that an earlier edit has stored
    is_polling = isinstance(new.rule, Every) and new.rule.interval_ms < DAY_MS
    is_other_function = not (old.pipeline or new.pipeline) and old.job.name != new.job.name
    return not (is_polling or is_other_function or is_called_by_run_of(new.name))


def is_called_by_run_of(schedule: str) -> bool:
    """Tell whether a job sets its own next time. Skipping that time would end the chain."""
    context = current_job()
    run = run_of(context.job) if context else None
    return run is not None and run.schedule == schedule
