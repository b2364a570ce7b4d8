"""Stores the outcomes of jobs.

outcomes         turns what the children report into a `Decision`: finish, retry, snooze or return
superseded_retries  ends a failed debounced job for which a newer call runs
data_versions    adds a job's data version to its `Decision`
decision_writer  tracks each `Decision` until it is stored
settlement       builds the transaction for a `Decision` (no I/O)
committer        sends these transactions in batches
runaway_guard    pauses a queue whose jobs multiply
"""
