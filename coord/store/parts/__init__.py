"""Incremental snapshots, and the data that stays on disk. No answer depends on what is there.

part           the place of some bytes in a part file, and how new places are assigned
archive        old history in parts; reads of the past and watches use it through indexes
incremental    writes a snapshot that refers to all parts that have not changed
ledger         the parts of the newest snapshot, and which files are worth emptying
"""
