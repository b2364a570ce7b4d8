"""TLS certificates: creating, reading and serving them.

making, reading, folder  certificates, and the folder that holds them
automatic                the certificate of a node that was given none
port, serving            the TLS options and the context of a server
"""
