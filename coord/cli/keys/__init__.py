"""The commands for keys and leases, modelled on etcdctl.

get, put, delete, watch  read, write and follow keys
txn, txn_text            transactions, and their syntax
lease, compact           leases; deleting old history
"""
