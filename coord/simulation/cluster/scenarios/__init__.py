"""The kinds of runs in a campaign. Most seeds are short runs.

short_runs, gray_failures  a few kinds of faults; machines that are often sick
overload, costs            a client that strains the members; what memory and time cost
filling                    disks that the members' own data fill, and the way out
restores                   backups and restores under load
"""
