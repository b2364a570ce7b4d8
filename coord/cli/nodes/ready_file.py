"""The ready file of a local cluster: tells scripts when the cluster is ready, and its addresses.

Written under a temporary name and renamed, so that readers never see a partial file.
"""

import json
from collections.abc import Iterable
from pathlib import Path

from coord.cli.nodes.processes import NodePlan
from coord.process.atomic_files import atomic_file


def ready_text(nodes: Iterable[tuple[NodePlan, int | None]], leader: str, console: str = "") -> str:
    """Return the file's content; the pid of a stopped node is null."""
    listed = [
        {"name": plan.name, "pid": pid, "client": plan.client, "peer": plan.peer}
        | ({"http": plan.http} if plan.http else {})
        | ({"etcd": plan.etcd} if plan.etcd else {})
        for plan, pid in nodes
    ]
    content = {"nodes": listed, "leader": leader} | ({"console": console} if console else {})
    return json.dumps(content, indent=1) + "\n"


def write_ready_file(path: Path, text: str) -> None:
    """Write `text` to `path` atomically."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with atomic_file(path) as file:
        file.write(text.encode())
