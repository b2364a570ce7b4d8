"""Stores the outcomes of jobs.

outcomes       judges what the children report
verdicts       follows each verdict until it is stored
settlement     turns a verdict into its transaction (no I/O)
committer      sends many of them at once
runaway_guard  pauses a queue whose jobs multiply
"""
