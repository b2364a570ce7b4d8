"""The gateway's network protocols: HTTP/1, HTTP/2 and WebSockets.

one_port                                  tells the protocols apart on one port
http2, header_decoder                     HTTP/2 and HPACK
exchange, http1_exchange, http2_exchange  a request and its answer, in each version of HTTP
websocket, json_messages                  the JSON interface
deadlines                                 the time limits of gRPC
"""
