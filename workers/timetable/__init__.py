"""When a schedule is due: its rules, and the times that follow from them. It reads no clock.

Schedules fire by these, and pipelines find out with them which runs they wait for.

rules, calendar   what a rule is
times             its due times
recurrence        the local times of rules such as "every two weeks"
days              the days of a time zone, and the due times in them
timeline          those of a schedule whose rule was edited
relative_time     times that count from the due time of a run
intervals         the stored record of one interval; the only module here with I/O
"""
