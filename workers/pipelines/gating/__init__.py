"""What the gate of a stage waits for in one run.

run_gates            reads the conditions of stages that are outside their pipeline
stage_observation    the result of that read, and what to store when the wait ends
stage_partitions     reports a stage's partitions, and finds those that arrived too late
source_check         finds the sources that a run lacks
expected_sources     estimates from earlier runs which sources a run should have
missing_sources      the record of the sources that a run lacked
incomplete_upstream  describes the data that upstream runs lack
blocked_upstream     tells whether an upstream run must not hold up later runs
passed_runs          records the runs that have continued after later ones
approvals            ties an approval to the results that were approved
approve              checks and stores an approval or a rejection
outdated             finds the runs whose input has changed since they used it
gate_history         tells when a gate was added, for the runs from before it
earlier_runs         compares the latest run of a time with those that it has replaced
older_counts         frozen: guesses the run of a job that has no partition
"""
