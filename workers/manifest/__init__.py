"""A manifest is all schedules, gates and limits of one source, for `coord apply`.

store     the three kinds in one space: compare, apply, and read what is stored
document  a manifest as the plain data of a file, and back (no I/O)
"""
