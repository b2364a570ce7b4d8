"""The settings, services, item queues, partitions and progress of the sample shop."""

from collections.abc import Mapping
from datetime import timedelta
from typing import Annotated, Literal

import msgspec

from coord.client import ops
from coord.client.client import Client
from coord.process.user import on_behalf_of
from coord.protocol.folders import DECLARATIONS
from coord.protocol.requests import TxnOp
from coord.recipes import AllOf, Config, Queue, Registry, Signal, Size, Time
from coord.recipes.partitions.keys import Failure
from coord.recipes.parts.declarations import RecipeKind
from coord.recipes.parts.setting_declarations import DeclaredConfig, DeclaredSetting
from coord.recipes.parts.timer import WallTimer
from coord.recipes.progress import Progress
from coord.recipes.services.records import Instance, Marks, Unhealthy, with_marks

MINUTE_MS = 60_000


class Provider(msgspec.Struct):
    name: str
    api_key: str


SETTINGS = {
    "search": (
        DeclaredSetting.of("backend", Provider, None),
        DeclaredSetting.of("fuzzy", bool, True),
        DeclaredSetting.of("min_score", float, 0.1),
        DeclaredSetting.of("page_size", Annotated[int, msgspec.Meta(ge=1, le=200)], 20),
        DeclaredSetting.of("ranking", Literal["relevance", "newest", "price"], "relevance"),
        DeclaredSetting.of("timeout", timedelta, timedelta(seconds=2)),
    ),
    "payments": (
        DeclaredSetting.of("fee", float, 0.015),
        DeclaredSetting.of("provider", Provider, None),
        DeclaredSetting.of("retries", int, 3),
    ),
}
EDITS = (
    ("ann", "search/page_size", "25"),
    ("bob", "search/page_size", "50"),
    ("ann", "search/ranking", "newest"),
    ("ann", "search/time_out", "5"),
    ("bob", "search/min_score", "0,2"),
    ("bob", "search/backend", '{"name":"north","api_key":"k-2"}'),
    ("bob", "payments/provider", '{"name":"acme-pay","api_key":"k-1"}'),
)


def declaring(
    kind: RecipeKind, prefix: str, programs: Mapping[str, int], details: bytes = b""
) -> list[TxnOp]:
    """Return the writes of a declaration, with the leases of its running programs by name."""
    folder = DECLARATIONS + f"{prefix}\0{kind}\0sample\0".encode()
    return [
        ops.put(folder + b"details", details),
        *(
            ops.put(folder + f"running/{name}".encode(), name, lease=lease)
            for name, lease in programs.items()
        ),
    ]


async def fill_recipes(client: Client, leases: Mapping[str, int]) -> None:
    """Write what programs on these hosts would."""
    now_unix_ms = WallTimer().now_unix_ms()
    await _fill_settings(client, leases)
    await _fill_services(client, leases, now_unix_ms)
    await _fill_queues(client)
    steps = declaring(RecipeKind.PARTITIONER, "collectors/", {})
    for number, (host, lease) in enumerate([*leases.items()][:2] * 3):
        item = f"web-{number}"
        steps += [
            ops.put(f"collectors/items/{item}"),
            ops.put(f"collectors/claims/{item}", host, lease=lease),
        ]
        await client.put(f"collectors/members/{lease:016x}", host, lease=lease)
    failure = Failure("checkout-1", "TimeoutError: no answer", now_unix_ms - 4 * MINUTE_MS, 6)
    steps.append(ops.put("collectors/errors/web-2", msgspec.json.encode(failure)))
    reports = {
        "export/orders": Progress(8_200, 8_200, "uploading", "checkout-1"),
        "export/returns": Progress(310, 0, "", "checkout-1"),
        "thumbnails": Progress(12_400, 30_000, "garden furniture", "search-2"),
    }
    steps += [ops.put(f"progress/{task}", msgspec.json.encode(reports[task])) for task in reports]
    await client.txn(success=steps)


async def _fill_settings(client: Client, leases: Mapping[str, int]) -> None:
    for (application, settings), hosts in zip(
        SETTINGS.items(), ("search", "checkout"), strict=True
    ):
        programs = {host: lease for host, lease in leases.items() if host.startswith(hosts)}
        details = msgspec.json.encode(DeclaredConfig(settings))
        prefix = f"config/{application}/"
        await client.txn(success=declaring(RecipeKind.CONFIG, prefix, programs, details))
    for person, name, value in EDITS:
        with on_behalf_of.set(person):
            await Config(client, "config/").set(name, value)


async def _fill_services(client: Client, leases: Mapping[str, int], now_unix_ms: int) -> None:
    healthy = Marks(drainable=True, healthy_since_unix_ms=now_unix_ms - 190 * MINUTE_MS)
    failure = Unhealthy(now_unix_ms - 7 * MINUTE_MS, "ConnectionError: the database is down")
    for number, (host, lease) in enumerate(leases.items()):
        instance = Instance(f"10.0.4.{11 + number}:8080", 1, {"host": host, "release": "1.4"})
        marks = Marks(drainable=True, unhealthy=failure) if host == "checkout-3" else healthy
        key = f"services/{host.partition('-')[0]}/{instance.address}"
        await client.put(key, with_marks(msgspec.json.encode(instance), marks), lease=lease)
    with on_behalf_of.set("ann"):
        await Registry(client).drain("search", "10.0.4.15:8080", reason="kernel update")


async def _fill_queues(client: Client) -> None:
    queue = Queue(client, "queues/imports/")
    await queue.put_all(f"prices-{number}.csv" for number in range(12))
    signal = Signal("queues/imports/gate/signal")
    await queue.gate.set(AllOf((Size("queues/imports/ready/", 20), signal, Time(after=3600))))
    item = f"{1:020x}"
    await client.put(queue.dead + item.encode(), "prices-north.csv")
    await client.put(queue.tries(item) + b"5", "InvalidFile: 2 rows have no price")
    await Queue(client, "queues/thumbnails/").put_all(["chair.jpg", "table.jpg"])
