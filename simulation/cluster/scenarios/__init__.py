"""The kinds of runs in a campaign. Most seeds are short runs.

short_runs, gray_failures  a few kinds of faults; machines that are often degraded
overload, costs            a client that strains the members; what memory and time cost
absences                   members that catch up from the log on another member's disk
closed_links               connections between members that end, with and without a dead leader
filling                    disks that fill up with the members' data, and recovery from that
large_values               short values that take the code paths of large ones
restores                   backups and restores under load
"""
