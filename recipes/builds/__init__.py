"""The parts of the elected build; programs use `coord.recipes.build`.

view                     decides which version a process uses, and joins the election
server_reports           tells operators which version that is
server_keys              the key that still shows a server once it is unreachable
loader                   downloads one version and calls the program's `load`
copies, load_records     the version folders of a machine, and the crashes during their loads
builder                  the election, and the leader's attempt to compute and publish
versions                 the keys in the store: publishing, finding and receiving versions
history, publications    the kept versions, and the target of a rollback (no I/O)
status                   a build's state, retry delay and error (no I/O)
withdrawals              marker files that prevent a start with a withdrawn copy
results, folders         a result as bytes, a file, a folder or a blob
targets                  the file or folder that the user passes as `into`
path_locks, file_locks   locks between the processes of a machine
transfers                the threads for file work
"""
