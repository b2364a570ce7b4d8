"""The gateway: serves the API of etcd v3 in front of a cluster.

A gateway is a client of the cluster. It accepts requests of etcd clients, forwards them to the
cluster, and answers like etcd. It needs the extra `etcd`.

serve, trust              the process, and the certificate authorities that it trusts
grpc_server, http_server  the services over gRPC, and as JSON
http_paths, pages         the paths of the JSON interface, and those for probes
rpc/                      the services
proxy/                    the local proxy for coord's own clients, a separate program
proto/                    the definitions of etcd's messages
wire/                     HTTP/2, HTTP/1 and WebSockets
caller, callers           the authenticated caller, with one cluster client for each login
leader, member            the leader, and the member named in response headers
messages, faults          etcd's messages, and its errors
"""
