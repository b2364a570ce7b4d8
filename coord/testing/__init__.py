"""For tests: a store inside the test's process. `local_cluster` starts real clusters."""

from coord.public_names import public_dir
lazy from coord.testing.local import LocalClient, LocalCluster

__all__ = ["LocalClient", "LocalCluster"]
__dir__ = public_dir(__name__)
