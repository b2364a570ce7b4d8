"""Converts values of the framework to JSON, including empty fields."""

from coord.workers.app.json_form import as_json

plain = as_json
