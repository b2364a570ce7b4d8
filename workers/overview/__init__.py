"""The state and problems of jobs, for `coord top`, `coord doctor`, the console and the metrics.

reader, values, text          the overview: reading it, its types, its tables
facts, run_health, lost_dues  what is read in addition, to judge health
debts, *_debts, successes     the rule for standstill, and what is owed and done
declared_waits                finds the parked jobs whose wait is no debt
causes                        groups effects under their cause
findings, *_findings          the judgement; `coord.diagnostics` has that of members
acknowledgements, problems    what people say of problems, and the store for that
relays                        what the relays of outboxes report, and the findings about that
builds                        the elected builds of the cluster, and the findings about them
report                        the findings as text, as JSON and as an archive
"""
