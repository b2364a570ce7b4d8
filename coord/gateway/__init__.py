"""The gateway: serves the API of etcd v3 in front of a cluster.

A gateway is a client of the cluster. It accepts requests of etcd clients, forwards them to the
cluster, and answers like etcd. It needs the extra `etcd`.
"""
