"""Builds whose versions are computed by jobs. `App.build` declares them.

names         the name of a build, from its function and arguments (no I/O)
attempt       one attempt of the job: its election, and the fenced publication of its result
job_versions  the keys of such a build, its rollback and its deletion
scratch       the temporary folder of an attempt
actions       what the commands and the console do with a build
reports       the state of all builds, for `coord doctor`, the console and the metrics

Versions are stored, downloaded and loaded by `coord.recipes.builds`.
"""
