"""For tests: a store inside the test's process, and real clusters on loopback."""

from coord.lazy_names import lazy_names

__all__, __getattr__ = lazy_names(
    __name__,
    {
        "coord.testing.local": "LocalClient LocalCluster",
        "coord.testing.local_cluster": "LocalProcesses started_cluster",
    },
)
