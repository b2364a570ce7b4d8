"""Builds the transaction for each change of a job's state. Start with `transitions`.

transitions, bulk_transitions  the steps of one job; the most frequent ones for many jobs
attempts, retry_time           count the attempts of a job; turn `retry_for` into attempts
error_kinds, events            the index of errors, and the events that a step also writes
partition_records              the state of each job with a partition, for queue conditions
uncancel                       saves a cancelled job in its ending, and puts it back
expiries                       the mark that jobs have expired
durable                        what every step must know about durable functions
"""
