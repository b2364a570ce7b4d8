"""The replicated state machine: revisioned keys, leases, claims, watches, and numbered writes.

It is deterministic, and no answer depends on which data a member keeps on disk. See
docs/internals/store.md.

machine, state                   turn entries into replies; all that is replicated
operations/                      what each request does
mvcc/                            the keys, their history and their leases
packed/, part                    keys in compact blocks, and the place of such bytes on disk
snapshots/, loading/             write the state, and build it again
dedup                            applies a numbered write once
watches, claim_waits, lookahead  who hears of a change, gets a key, or has a lease renewed
order, scan, spans, selection    sorted keys, and ranges of them
budget, sizes, meter, footprint  bound and measure work, answers and memory
rejection                        the exception that carries an error reply
"""
