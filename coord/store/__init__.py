"""The replicated state machine: revisioned keys, leases, claims, watches, and numbered writes.

It is deterministic, and no answer depends on which data a member keeps on disk. See
ARCHITECTURE.md.

state_machine, state             turn entries into replies; the replicated state
operations/                      what each request does
mvcc/                            the keys, their history and their leases
packed/, part                    keys in compact blocks, and their location on disk
large/                           large values, which are stored separately from their keys
snapshots/, loading/             save and load the state
dedup                            applies a numbered write once
watches, claim_waits, lookahead  notify watchers, serve waiting claims, answer renewals early
order, scan, spans, selection    sorted keys, and ranges of them
budget, sizes, meter, footprint  bound and measure work, answers and memory
rejection                        the exception that carries an error reply
"""
