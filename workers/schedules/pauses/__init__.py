"""The times at which a schedule sends nothing. No I/O.

gaps    skips, moves, and pauses until a time
stops   keeps these and the pause apart from the settings
"""
