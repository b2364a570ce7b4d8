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
"""
