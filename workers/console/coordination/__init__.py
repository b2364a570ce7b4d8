"""Reads the store for the console's pages of keys, leases, locks and other recipes.

key_space    the keys that a user may read
display      keys and values as text, without secrets
folders      keys listed like files
changes      the versions of a key, and the last changes in a range
locks        finds locks, semaphores and elections by the form of their keys
builds       the elected builds among those keys
settings     settings with their declarations, and the programs that accept or reject them
values       the values of settings in a form, whose hidden parts must survive an edit
services     instances with their health and drains
item_queues  the queues of the recipes, with their gates and dead items
"""
