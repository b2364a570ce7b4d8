"""The keys with their revisions, their history and their leases.

keyspace                   the current keys, and the pending revision
history, archive           the changes of kept revisions, in memory and on disk
changes_by_key, by_number  indexes by key, and by revision or version
leases, lease_keys         leases, and the keys attached to them
removals, packer           remove or pack many keys in small steps
"""
