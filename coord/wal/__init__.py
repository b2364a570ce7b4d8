"""The write-ahead log and the snapshots of a node, on disk.

interfaces, threaded              the storage interface, and the threads that implement it
wal, log, snapshot_files          the opened data folder, and writing to it
segment, record, items, snapshot  the file formats
part_files                        the data that consecutive snapshots share
recovery, scrub, salvage          opening after a crash, finding damage, reading what is left
spool                             entries that have left the log and wait for a backup
"""
