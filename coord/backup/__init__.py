"""Continuous backups: snapshots and the log entries after them, in a folder or an object store.

catalog      the names of objects, and from them what can be restored and what has expired (no I/O)
archive      writes and reads objects: checksum, compression, encryption
follower     saves what a cluster commits
replay       builds the store of a time or revision, and verifies a backup
prefix_copy  writes some keys of such a store into a running cluster
"""
