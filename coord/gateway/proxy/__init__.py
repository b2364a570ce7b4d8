"""The local proxy: one address through which coord's own clients reach any member.

It copies bytes, with one connection to a member for each connection of a client. TLS and logins
therefore stay between the client and the member, and the proxy has no way to act for a client. It
does not need the extra `etcd`.

relay      accepts connections, and copies their bytes
upstreams  the known members, and which of them gets a connection
probe      asks one member whether it knows a leader
"""
