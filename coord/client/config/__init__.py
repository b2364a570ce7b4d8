"""Where a client connects, and as whom.

settings, credentials  from arguments and the environment
url, connection        the `coord://` URL; the form that is passed to another process
embedded               the store that starts by itself on this machine
"""
