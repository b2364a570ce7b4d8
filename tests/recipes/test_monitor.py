"""The monitor: who comes, leaves and vanishes, each told once and for what it was."""

from coord.protocol.requests import Compact
from coord.recipes.membership import Group
from coord.recipes.monitor import ChangeKind, KeyChange, Monitor
from coord.testing.local import LocalCluster, in_loop, settle


def _told(sightings: list[KeyChange]) -> list[tuple[str, ChangeKind]]:
    return [(sighting.name, sighting.what) for sighting in sightings]


@in_loop
async def test_joins_changes_and_clean_exits_are_each_reported_once() -> None:
    client = LocalCluster().client()
    group = Group(client, "g/")
    async with group.join("before"), Monitor(client, "g/") as monitor:
        assert monitor.present == ("before",)
        seen: list[KeyChange] = []
        monitor.on(seen.append)
        async with group.join("a", "1") as a:
            await a.update("2")
        await settle()
        assert _told(seen) == [
            ("a", ChangeKind.CAME),
            ("a", ChangeKind.CHANGED),
            ("a", ChangeKind.LEFT),
        ]
        assert [sighting.value for sighting in seen] == [b"1", b"2", b"2"]
        assert monitor.present == ("before",)


@in_loop
async def test_an_instance_without_heartbeats_vanishes_within_its_ttl() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    async with Group(client, "g/").join("a", ttl=1), Monitor(client, "g/") as monitor:
        seen: list[KeyChange] = []
        monitor.on(seen.append, ChangeKind.VANISHED)
        cluster.sessions[0].stall()
        cluster.advance(by=0.999)
        await settle()
        assert seen == []
        cluster.advance(by=0.001)
        await settle()
        assert _told(seen) == [("a", ChangeKind.VANISHED)]


@in_loop
async def test_a_handler_receives_only_the_events_it_subscribed_to() -> None:
    client = LocalCluster().client()
    async with Monitor(client, "g/") as monitor:
        left: list[KeyChange] = []
        monitor.on(left.append, ChangeKind.LEFT, ChangeKind.VANISHED)
        await client.put("g/a", "1")
        await client.delete("g/a")
        await settle()
        assert _told(left) == [("a", ChangeKind.LEFT)]


@in_loop
async def test_after_compaction_the_net_changes_are_reported() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    for name in ("goes", "returns", "stays"):
        await client.put(f"g/{name}", "1")
    async with Monitor(client, "g/") as monitor:
        seen: list[KeyChange] = []
        monitor.on(seen.append)
        cluster.cut_watches()
        await client.delete("g/goes")
        await client.delete("g/returns")
        await client.put("g/returns", "2")
        await client.put("g/stays", "2")
        await client.put("g/new", "1")
        cluster.write(Compact(cluster.store.revision))
        cluster.fail_cut_watches()
        await settle()
        assert sorted(_told(seen), key=lambda told: told[0]) == [
            ("goes", ChangeKind.LEFT),
            ("new", ChangeKind.CAME),
            ("returns", ChangeKind.LEFT),
            ("returns", ChangeKind.CAME),
            ("stays", ChangeKind.CHANGED),
        ]
        assert monitor.present == ("new", "returns", "stays")
