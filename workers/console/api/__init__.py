"""The routes of the JSON API: one module per resource, each with a list `ROUTES`."""
