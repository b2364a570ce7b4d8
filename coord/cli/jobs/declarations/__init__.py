"""Commands for the schedules, gates, limits, quotas and handlers declared in code or files.

apply, apply_source  `coord apply`, `diff` and `export`, and what they read
subscription         `coord subscription`
"""
