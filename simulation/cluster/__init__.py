"""Simulates a cluster deterministically: `python -m simulation.cluster`.

A campaign simulates one cluster (a "world") for each seed. The seed selects the faults, which a
fault injector (the "nemesis") applies to the machines while clients run a workload. Checks compare
the clients' results with a reference store.

campaign, checkpoint, report  many seeds, their record, and their output
world                         one cluster with its clients
raft_campaign, raft_world     the same for consensus cores alone
faults, network_faults        what goes wrong in a run
workload, bulk_workload       what clients ask for
schedule, virtual_loop        virtual time, and asyncio in it
scenarios/                    the kinds of runs
machines/                     disks, and the members on them
actors/                       clients, operators and the nemesis
checks/, violation            the guarantees, and the error that a check raises
harness/                      single parts of a cluster, for tests

What the simulator cannot find:

- Memory: stored data are measured by the store's own estimate. Errors of that estimate, buffers,
  the log in memory, caches, fragmentation and cgroups are not modelled.
- Computing time: only work that the store reports to its meter takes time, and only in three kinds
  of runs. Messages leave at the start of a long iteration, and none arrives during it.
- Budgets: only the number of keys in an answer reaches its limit. No operation or expiry is
  deferred.
- Bandwidth: connections of clients and disks have no limit, and TCP has no congestion control.
- Versions: an old member runs today's code behind rewritten messages. Old code, old clients and
  downgrades are not run.
- Restores: all members are restored at once, with wall clocks that agree, and without users or
  leased keys. The old cluster is gone by then.
- Full disks: a removed file frees its space immediately, even while it is open. Every disk starts
  with a reserve file, no worker uses the reserve, and at least two thirds of the keys are deleted.
- Lost disks: no majority loses its disks, and a second cluster never serves clients.
- Duration: faults last seconds, so timeouts of half a minute or more seldom expire. Most seeds
  combine only three kinds of faults.
- The process: the threads of `wal/threaded.py`, real sockets and file systems, TLS, the approval of
  new members, commands and the gateway are not run.
"""
