"""The kinds of runs in a campaign. Most seeds are short runs.

short_runs, gray_failures  a few kinds of faults; machines that are often sick
overload, costs            a client that strains the members; what memory and time cost
restores                   backups and restores under load
"""
