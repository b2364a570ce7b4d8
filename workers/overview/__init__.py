"""The state and problems of jobs, for `coord top`, `coord doctor` and the console.

reader, values, text  the overview: reading it, its types, its tables
facts                 what `coord doctor` reads in addition
findings              turns facts into findings; `coord.diagnostics` does so for members
relays                what the relays of outboxes report, and the findings about that
report                the findings as text, as JSON and as an archive
"""
