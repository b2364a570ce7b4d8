"""The formats and functions that the workers of a space support.

format_level  the newest stored format that all live workers know
data_epoch    invalidates all data versions after a restore
functions     the job functions that each of them can run
space_rules   whether seals are required, and which queues are bound to their functions
holds         keep all workers out of a space, as after a restore
"""
