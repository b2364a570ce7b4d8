"""A family: a job (the root), and the jobs that it has started at any depth (the members).

A member is a spawned job or the child of a durable function. The transaction that changes a member
also changes its entry in the family's index, so the counts always add up. A stop is one key, which
the steward and all workers obey.

membership    the names of families, and which family a new job joins (no I/O)
index         the stored form, and the operations that keep it up to date (no I/O)
open_members  the members that run or are delayed
counts        how many members wait, run, or have ended
members       reads the members at one revision
stops         stops and resumes the spawned members
exclusions    the members that no continuation brings back
run_state     whether a scheduled run is sending, stopped, partly failed or done

The steward's parts are `families`, `family_stops` and `sending_runs` in `steward`, and
`recovery.families`.
"""
