"""The commands of `coord member` that also change the machine they run on.

invite, join   a new machine; `invitation` is what passes between the two
service        start, restart, rejoin and leave
restore        other data, with the same certificates, settings and log-ins
operator       their common options, connections and waits
local_member   the settings file and the data folder of the machine's member
"""
