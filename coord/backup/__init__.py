"""Continuous backups: snapshots and the log entries after them, in a folder or an object store.

catalog      the names of objects, and from them what can be restored and what has expired (no I/O)
description  its records: the retention, the writer, and what must be there (no I/O)
entries      the content of a log, the hashes that tie logs together, and their merge (no I/O)
archive      writes and reads objects: checksum, compression, encryption
cluster_record  what the cluster knows of a backup: its declaration, its id and its position
follower     saves what a cluster commits
keeper       writes the records for a follower
shared_disk  tells how much may be written to a disk that a member uses too
upkeep       deletes what has expired, and merges old logs
scratch      keeps a store in a temporary file, so that it needs little memory
replay       builds the store of a time or revision, and verifies a backup
check        verifies a backup that is being written, and tells its cluster the result
job_spaces   finds the job spaces of a snapshot, to hold them
queue_jobs   reads the jobs of one queue from a restored store
prefix_copy  writes some keys of such a store into a running cluster
"""
