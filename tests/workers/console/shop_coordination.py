"""The settings, locks and services of the sample shop."""

from typing import cast

import msgspec

from coord.client import ops
from coord.client.client import Client
from coord.recipes.builds import status
from coord.recipes.parts.line import lease_name
from coord.recipes.progress import Progress
from coord.workers.jobs.store import JobStore
from tests.workers.console.shop_recipes import fill_recipes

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
    for lease in leases.values():
        await client.grant(ttl=1800, lease=lease)
    for prefix, hosts in LINES.items():
        for host in hosts:
            await client.put(prefix.encode() + lease_name(leases[host]), host, lease=leases[host])
    for name, value in SETTINGS:
        await client.put(f"config/{name}", msgspec.json.encode(value))
    await client.delete("config/flags/new-search")
    await _fill_build(jobs, leases["search-1"])
    await fill_recipes(client, leases)


async def _fill_build(jobs: JobStore, lease: int) -> None:
    """Write a build whose second attempt is running."""
    client, now_unix_ms, prefix = jobs.client, jobs.job_space.timer.now_unix_ms(), b"catalog/index/"
    stamp = msgspec.json.encode(status.Stamp(now_unix_ms - 5_400_000, 252_000))
    for _ in range(12):
        published = ops.put(prefix + status.PUBLISHED, stamp)
        await client.txn(success=[ops.put(prefix + status.RESULT), published])
    wish = (await client.put(prefix + status.WANTED)).revision
    error = "OperationalError: postgres://shop:hunter2@db.example/shop does not answer"
    attempt = status.Attempt(2, "search-1", now_unix_ms - 95_000, wish, error=error)
    progress = msgspec.json.encode(Progress(41_200, 108_000, "garden furniture", "search-1"))
    await client.put(prefix + status.ATTEMPT, msgspec.json.encode(attempt))
    await client.put(prefix + status.RUNNING, lease=lease)
    await client.put(prefix + b"progress/products", progress, lease=lease)
