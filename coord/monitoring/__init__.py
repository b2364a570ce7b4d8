"""Health and metrics over HTTP, shared by nodes and workers.

server, address     a small HTTP server
health              the health endpoints
metrics, histogram  Prometheus metrics
"""
