"""The commands for what code or a file declares.

apply, apply_source  `coord apply`, `diff` and `export`, and what they read
subscription         `coord subscription`
"""
