"""A simulation in which each seed selects a combination of job features; see `run`."""
