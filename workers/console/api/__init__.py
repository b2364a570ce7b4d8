"""The operations of the HTTP API, in one module per resource; see `operation`."""
