"""The services of etcd's API, one in each module.

services                      the table of all methods
kv, txn                       keys and transactions
watch, events                 watches
lock, election, line          locks and elections, and the wait queue that both use
maintenance, snapshot_pages   the state of a member, and etcdctl's snapshot files
auth, cluster, lease, health  the services of these names
"""
