"""`coord member`: lists and changes the members of a cluster, and the machines that they run on.

member         the group, and the commands that change only the cluster
invite, join   a new machine; `invitation` is what passes between the two
service        start, restart, rejoin and leave
restore        other data, with the same certificates, settings and log-ins
restored_users what a restore does with the users of a prepared server
operator       their common options, connections and waits
local_member   the settings file and the data folder of the machine's member
"""
