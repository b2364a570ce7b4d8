"""The clients, operators and fault injector of a simulated cluster.

clients, users           applications with the real client core, and their logins
process, loop_process    a process with an event loop in virtual time
operator, administrator  change members, and users
nemesis, losses          injects the faults, and limits how many disks are lost
"""
