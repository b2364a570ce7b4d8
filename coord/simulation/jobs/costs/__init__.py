"""What faults cost: slots that stand idle beside runnable jobs, and work that is thrown away.

`scenarios` lists the faults, `meter` counts, and `run` plays them in virtual time. The drill
`coord.simulation.chaos.jobs.cost_drill` plays the same with real processes.
"""
