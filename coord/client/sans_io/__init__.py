"""The client protocol without I/O: requests, frames and time go in, and frames come out.

core                        joins the parts below
routes, authenticator       choose a node for each request, and log in there
writes, write_queue, reads  number, pack, send and repeat requests
packets, answers, backoff   the requests of one frame, their callers, and retry delays
watches, claims, leases     state that survives a disconnect
"""
