"""When a schedule is due: its rules, and the times that follow from them. It reads no clock.

Schedules use these times to start runs. Pipelines use them to find the runs that they wait for.

rules, calendar   what a rule is
cron_syntax       which cron lines are valid, and what they mean in English
times             its scheduled times, also as ISO 8601 text
zones             time zones, their offsets and their clock changes
recurrence        the local times of rules such as "every two weeks"
days              the days of a time zone, and the scheduled times in them
rule_versions     the rules that an edited schedule has had
coverage          the period whose data a run processes
relative_time     times that count from the scheduled time of a run
intervals         the stored record of one interval, and how it is read
ledger            the times that a schedule has had, and what became of each
"""
