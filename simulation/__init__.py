"""The simulators and fault tests of coord itself; see simulation/README.md.

This package is not in the wheel. Applications test with `coord.testing` and the test kit.

    transport  the in-memory network, with its faults
    cluster    real nodes and clients in virtual time, with faulty disks and links
    recipes    programs that use recipes, on a simulated cluster
    jobs       workers, stewards and their users, on a simulated cluster
    edits      durable functions whose code is edited between replays
    chaos      real processes, which are killed, paused and disconnected
    seeds      chooses the seeds of a run
"""
