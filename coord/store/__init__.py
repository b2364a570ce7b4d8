"""The replicated state machine: revisioned keys, leases, claims, watches, and numbered writes.

Pure and deterministic: `machine.py` turns entries into replies. See docs/internals/store.md.

No answer depends on which data a member keeps on disk:

part                     the place of some bytes in a part file, and how new places are assigned
archive                  old history in parts, for reads of the past and for watches
incremental, conversion  write a snapshot that refers to all parts that have not changed
ledger                   the parts of the newest snapshot, and which files are worth emptying
"""
