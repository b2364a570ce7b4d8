"""The identity of each occurrence of a schedule, like RECURRENCE-ID in a calendar. No I/O.

The invariant: an occurrence has exactly one scheduled time, and gets a further run only if its
earlier runs failed or somebody asks for a repetition. Skips and moves are gaps in the rule, so the
steward only sees due times. Each edit records which occurrences it gave a different time.

ledger        the records of a history, by identity and by time
series        the occurrences of one schedule at one moment
pairing       which time of a new rule takes over which occurrence
rescheduling  what an edit does to occurrences: its gaps, its records and its preview
"""
