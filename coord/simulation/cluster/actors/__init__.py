"""Those who act on a simulated cluster.

clients, users           applications with the real client core, and their log-ins
process, loop_process    a process with an event loop in virtual time
operator, administrator  change members, and users
nemesis, losses          injects the faults, and bounds the disks that are lost
"""
