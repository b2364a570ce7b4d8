"""The client: a core without I/O, a driver that runs it on asyncio, and two APIs.

`coord.connect` and `coord.aio.connect` create clients. Both APIs have the same methods.

client, blocking, factory       the asyncio API, the blocking API, and their creation
ops, auth, node_calls, locks    requests on keys, users and nodes; the contract of `lock`
passwords                       generates passwords, and chooses the cost of their hash
session, watch, waiting_claim   long-lived operations
sans_io/                        the core: retries, numbering, routing, watches and leases
driver, channel, clock          connect the core to sockets and timers
driver_parts/                   the driver's connections, timers and background work
watchdog                        renews leases while the event loop is blocked
config/                         addresses and credentials
concurrency/                    event loops, threads and greenlets
large_reads, snapshot_parts     read data that is too large for one response
retrying, reserve               retry a request; write during a memory or disk alarm
capabilities                    tells which optional methods a client has
put_observer                    tells a recipe which values its user writes
page_notice                     reports a web server that uses a member's certificate
"""
