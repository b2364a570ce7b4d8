"""For tests: a store inside the test's process. `local_cluster` starts real clusters."""

from coord.lazy_names import lazy_names

__all__, __getattr__ = lazy_names(
    __name__,
    {
        "coord.testing.local": "LocalClient LocalCluster",
    },
)
