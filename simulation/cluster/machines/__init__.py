"""Simulated disks, and the members that run on them.

disk, storage, damage       files that lose unsynced data, fail, or are damaged
plain_disk                  a disk without files, for consensus alone
host, machine, member_host  a node process, with the real log, started as in production
taps                        checks every call of a node, and crashes it there
"""
