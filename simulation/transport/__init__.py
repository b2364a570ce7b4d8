"""An in-memory transport with faults, which implements the interfaces of `coord.transport.base`.

memory          the network
memory_peers    messages between members
memory_clients  connections between clients and members
memory_faults   delays, losses and partitions
"""
