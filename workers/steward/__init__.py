"""The steward: the elected worker that does the cluster-wide background work, as chores.

steward        the election, and running the chores during a term
chore          shared parts of all chores, also of those in other packages
on_demand      starts a chore when the store first has work for it
bulk_reads     reads many adjacent keys as one range
due, spawns    the chores for delayed jobs and for pending spawns
duplicate_spawns  records the parents of many duplicates together; a part of `spawns`
standbys       the chore for `keep` calls that wait for a failing job
retry_turns    keeps due retries from overtaking newer jobs; a part of `due`
failing_jobs   the chore that wakes retries when their outage ends
older_failures  deletes what 0.13.0 has stored about failing jobs
last_attempts  the chore that ends the retries of running jobs on request
fan_outs       the chore that enqueues large numbers of spawned jobs
families       the chore that cleans up and repairs the indexes of families
tagged_parents  deletes the records of tagged jobs without descendants; a part of `families`
sending_runs   the chore that stores the state of runs that have spawned jobs
corrected_runs  completes a run whose correction has succeeded; a part of `sending_runs`
family_stops   the chore that cancels the jobs to which a stop applies
receipts       the chore that keeps the ids of outbox rows valid
log_retention  the chore that deletes stored logs
"""
