"""What programs must know about the workers of a job space.

format_level  the newest stored format that all living workers know
functions     the job functions that each of them can run
holds         keep all workers out of a space, as after a restore
"""
