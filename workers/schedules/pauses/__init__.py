"""Pauses, skips and moves of a schedule. No I/O.

gaps    skips, moves, and pauses until a time
stops   preserves them when the settings change
"""
