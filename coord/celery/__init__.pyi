"""For type checkers; written by `make api` from the list in `__init__.py`."""

from coord.celery.batch import together as together
