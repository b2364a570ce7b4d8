"""How many jobs have run in the last day, and how long they waited and ran.

counts          the stored counts of one function and period (no I/O)
first_failures  the jobs of each function that have most recently begun to fail
writer          counts the attempts of a worker
reader          adds up the counts of all workers
"""
