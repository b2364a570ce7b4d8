"""Simulates a cluster deterministically: `python -m coord.simulation.cluster`.

A `campaign` runs a `world` for each seed. The seed draws the `faults`, which the `nemesis` injects
into each `machine` while `clients` run a `workload`. `invariants` checks Raft at every step; the
modules `*_checks` compare what clients saw with the `reference_store`.

Most seeds are `short_runs`. `overload` adds the `costs` of memory and time, and `restores` backups.
"""
