"""The times at which a schedule sends nothing. No I/O.

gaps, periods  skips and pauses until a time; the hour, day or week that one covers
stops          keeps a pause and the skips apart from the settings
repeats        finds what an edit would send although it was sent or skipped
"""
