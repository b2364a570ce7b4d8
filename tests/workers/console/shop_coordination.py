"""The settings, locks and services of the sample shop."""

from typing import cast

import msgspec

from coord.client.client import Client
from coord.recipes.parts.line import lease_name
from coord.recipes.registry import Instance
from coord.workers.jobs.store import JobStore

FIRST_LEASE = 0x694D_81F3_2A07_C410
SETTINGS = (
    ("checkout", {"provider": "acme-pay", "timeout_s": 10, "api_key": "k-1"}),
    ("checkout", {"provider": "acme-pay", "timeout_s": 30, "api_key": "k-1"}),
    ("currencies", ["EUR", "GBP", "USD"]),
    ("database", "postgres://shop:hunter2@db.example/shop"),
    ("flags/gift-cards", True),
    ("flags/new-search", False),
    ("free-shipping-cents", 4900),
    ("smtp-password", "hunter2"),
)
HOSTS = ("checkout-1", "checkout-2", "checkout-3", "search-1", "search-2")
LINES = {
    "elections/indexer/": HOSTS[3:],
    "locks/invoice-numbers/": HOSTS[:3],
    "locks/catalog/read/": HOSTS[:2],
    "locks/catalog/write/": HOSTS[3:4],
}


async def fill_coordination(jobs: JobStore) -> None:
    """Write what the recipes would, under leases that outlast this client."""
    client = cast("Client", jobs.client)
    leases = {host: FIRST_LEASE + 0x1D3 * number for number, host in enumerate(HOSTS)}
    for number, (host, lease) in enumerate(leases.items()):
        await client.grant(1_800_000, lease)
        instance = Instance(f"10.0.4.{11 + number}:8080", 1, {"host": host, "release": "1.4"})
        key = f"services/{host.partition('-')[0]}/{instance.address}"
        await client.put(key, msgspec.json.encode(instance), lease=lease)
    for prefix, hosts in LINES.items():
        for host in hosts:
            await client.put(prefix.encode() + lease_name(leases[host]), host, lease=leases[host])
    for name, value in SETTINGS:
        await client.put(f"config/{name}", msgspec.json.encode(value))
    await client.delete("config/flags/new-search")
