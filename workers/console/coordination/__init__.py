"""Reads the store for the console's pages of keys, leases, locks and services.

key_space   the keys that a user may read
display     keys and values as text, without secrets
folders     keys listed like files
changes     the versions of a key, and the last changes in a range
locks       finds locks, semaphores and elections by the form of their keys
builds      the elected builds among those keys
"""
