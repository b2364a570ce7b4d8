"""Stores the outcomes of jobs.

settlement     turns a verdict into its transaction (no I/O)
committer      sends many of them at once
runaway_guard  pauses a queue whose jobs multiply
"""
