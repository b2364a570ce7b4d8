"""Writes the state of a store, and reads the blocks of a snapshot.

blocks, blockstream  the format, and its checked reading and writing
snapshot             a whole snapshot at one revision
incremental, ledger  one that refers to unchanged parts; which parts it uses
restart              converts a snapshot for a new cluster
salvage              takes the keys out of damaged parts
"""
