"""The identity of each occurrence of a schedule, like RECURRENCE-ID in a calendar. No I/O.

The invariant: an occurrence has exactly one scheduled time, and gets a further run only if its
earlier runs failed or somebody asks for a repetition. Skips and moves are gaps in the rule, so the
steward only sees scheduled times. Each edit records the occurrences that it rescheduled.

identities        the records of a history, by identity and by time
series            the occurrences of one schedule at one moment
slots             the times that a rule names, before its calendar, skips and moves
calendar_periods  the day, week, month or year within which an edit moves an occurrence
covered_periods   the old and new times whose runs cover the same data
pairing           which time of a new rule takes over which occurrence
carried_gaps      how runs, skips and moves follow their occurrences to those times
rescheduling      what an edit does to occurrences: its records, preview and warnings
"""
