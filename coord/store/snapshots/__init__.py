"""Writes the state of a store, and reads the blocks of a snapshot.

blocks, blockstream  the format, and its checked reading and writing
snapshot             a whole snapshot at one revision
read_ahead           detaches such a snapshot from the store, for a slow reader
incremental, inventory  snapshots that reuse unchanged parts, and the record of those parts
value_writer         writes each large value once
restart              converts a snapshot for a new cluster
revision_clock       derives the first revision of a store from the clock
salvage              recovers keys from damaged parts
"""
