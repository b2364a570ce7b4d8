"""Checks that the addresses of a local cluster are free before any node is started."""

from collections.abc import Iterable

from coord.cli.processes import NodePlan
from coord.errors import Unavailable
from coord.node.server.free_port import is_free


def refuse_taken_ports(plans: Iterable[NodePlan], *others: str) -> None:
    """Bind every address briefly.

    Raises:
        Unavailable: some are in use; the message names all of them.
    """
    addresses = [
        address
        for plan in plans
        for address in (plan.peer, plan.client, plan.etcd, plan.http)
        if address
    ]
    addresses += others
    taken = [address for address in addresses if not _is_free(address)]
    if taken:
        raise Unavailable(f"already in use: {', '.join(taken)}; choose another --base-port")


def _is_free(address: str) -> bool:
    host, _, port = address.partition("://")[2].rpartition(":")
    return is_free(host, int(port))
