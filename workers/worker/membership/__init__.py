"""The worker's part in its fleet.

member         connects the other modules for one session
registration   its entry in the registry, and the commands that it gets
elections      its candidacy as steward and as waker
chores         the work of the steward
subscriptions  the event handlers of its application
deleted_handlers  removes the subscriptions of those that it no longer has
tag_index_start   marks since when the index of tags is complete
rules_mirror   the rules that the space records for its workers
clock_check    compares its clock with those of the members
exit_rules     lets it leave after a number of jobs, or when idle
"""
