"""Client configuration: cluster addresses and credentials.

settings, credentials  from arguments and the environment
url, connection        the `coord://` URL; the form that is passed to another process
embedded               the store that starts automatically on this machine
embedded_folder        its `.gitignore`, and the record of the project that owns it
embedded_stop          finds and stops its process
"""
