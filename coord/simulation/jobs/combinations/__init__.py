"""A simulation in which each seed draws a combination of job features; see `run`."""
