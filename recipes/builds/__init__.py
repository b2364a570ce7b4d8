"""The parts of the elected build; `coord.recipes.build` is its entrance.

view                     keeps the newest version at hand, and stands for election when one is due
builder                  the election, and the leader's attempt to compute and publish
versions                 the keys in the store: publishing, finding and receiving versions
status                   how a build is going, and what follows from that (no I/O)
withdrawals              the marks on disk that bar a withdrawn copy
results, folders         a result as bytes, a file, a folder or a blob
targets, turns           the file or folder that receives it
"""
