"""The commands that save and restore a store.

snapshot                        `coord snapshot`
snapshot_file, snapshot_folder  its files, and the data folder of a stopped member
backup, backup_source           `coord backup`, and the options that choose a point in one
restore_queue                   `coord backup restore-queue`
restore_preview                 says what a restore will run again, and offers to hold it
embedded                        `coord embedded`: the store of this machine
"""
