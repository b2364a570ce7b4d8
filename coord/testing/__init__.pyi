"""For type checkers; written by `make api` from the list in `__init__.py`."""

from coord.testing.local import LocalClient as LocalClient
from coord.testing.local import LocalCluster as LocalCluster
