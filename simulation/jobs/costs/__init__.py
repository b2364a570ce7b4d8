"""Measures the cost of faults: slots that are idle while jobs could run, and discarded work.

`scenarios` lists the faults, `meter` measures their cost, and `run` runs them in virtual time.
`simulation.chaos.jobs.cost_drill` runs the same scenarios with real processes.
"""
