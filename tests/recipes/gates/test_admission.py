"""What consumers may take: the gate of a queue, polling, and the items behind an awaited one."""

import asyncio
import json
from pathlib import Path

import pytest

from coord.errors import Misuse
from coord.protocol.requests import Txn
from coord.recipes import (
    AllOf,
    AnyOf,
    BatchGate,
    Claimed,
    Consumer,
    Gate,
    GateDiffers,
    IdQueue,
    Present,
    Queue,
    Signal,
    SignalGate,
    Size,
    Time,
)
from coord.recipes.gates.conditions import Condition
from coord.recipes.gates.queue_gate import QueueGate
from coord.recipes.parts.declarations import read_declarations
from coord.recipes.queue_status import item_command, read_queue_status
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from coord.workers.testing.hand_timer import HandTimer
from simulation.cluster.virtual_loop import pause
from tests.virtual_time import on_virtual_clock

GOLDEN = Path(__file__).parents[2] / "golden"
BACKUP = Present("q/", "backup")
either_gate = pytest.mark.parametrize("kind", ["stored", "own"])


async def consumer(queue: Queue, name: str, gate: object = None) -> Consumer:
    assert isinstance(queue.client, LocalClient)
    session = await queue.client.session().__aenter__()
    return Consumer(queue, session, name, gate)  # type: ignore[arg-type]


def bodies(items: list[Claimed]) -> list[str]:
    return [item.body.decode() for item in items]


async def deployment(
    kind: str, condition: Condition = BACKUP, names: str = "drop restart backup"
) -> tuple[IdQueue, Gate | QueueGate, Consumer, Consumer]:
    """Return a queue with items, its gate, and two consumers."""
    queue = IdQueue(LocalCluster().client(), "q/")
    for name in names.split():
        await queue.put(name, name=name)
    if kind == "stored":
        await queue.gate.set(condition)
        return queue, queue.gate, await consumer(queue, "a"), await consumer(queue, "b")
    gates = [Gate(queue.client, "g", condition) for _ in range(3)]
    return (
        queue,
        gates[0],
        await consumer(queue, "a", gates[1]),
        await consumer(queue, "b", gates[2]),
    )


@in_loop
async def test_a_stored_gate_binds_consumers_that_poll_wait_or_have_their_own_gate() -> None:
    queue = Queue(LocalCluster().client(), "q/")
    own = SignalGate(queue.client, "own")
    await own.open()
    polling, gated = await consumer(queue, "a"), await consumer(queue, "b", own)
    waiting = asyncio.create_task((await consumer(queue, "c")).take())
    await settle()
    await queue.gate.set(Signal("go"))
    await queue.put_all(["1", "2", "3"])
    await settle()
    assert (await polling.try_take(), await gated.try_take(), waiting.done()) == ([], [], False)
    await queue.client.put("go")
    assert bodies([*await waiting, *await polling.try_take(), *await gated.try_take()]) == [*"123"]


@in_loop
async def test_declaring_a_stored_gate_again_does_not_close_it() -> None:
    queue = Queue(LocalCluster().client(), "q/")
    await queue.gate.declare(Signal("go"))
    await queue.gate.force("ann")
    await queue.gate.declare(Signal("go"))
    assert await queue.gate.passed()
    with pytest.raises(GateDiffers):
        await queue.gate.declare(Signal("other"))
    with pytest.raises(Misuse, match="another queue"):
        await consumer(Queue(queue.client, "r/"), "a", queue.gate)


@in_loop
async def test_a_claim_from_an_ungated_queue_is_one_request() -> None:
    cluster = LocalCluster()
    queue = Queue(cluster.client(), "q/")
    await queue.put_all(["1", "2"])
    taker = await consumer(queue, "a")
    await taker.take()
    reads = []
    queue.client.get = lambda *args, **_: reads.append(args)  # type: ignore[assignment,method-assign,return-value]
    before = len(cluster.applied)
    assert (len(await taker.take()), await taker.try_take(), reads) == (1, [], [])
    assert [type(op) for op in cluster.applied[before:]] == [Txn, Txn]


@in_loop
async def test_a_consumer_at_its_own_closed_gate_does_not_keep_others_waiting() -> None:
    queue = Queue(LocalCluster().client(), "q/")
    gated = await consumer(queue, "a", Gate(queue.client, "g", Size("q/done/", 1)))
    behind_gate = asyncio.create_task(gated.take())
    await settle()
    free = await consumer(queue, "b")
    taking = asyncio.create_task(free.take())
    await settle()
    await queue.put_all(["1", "2"])
    await free.complete((await asyncio.wait_for(taking, 5))[0])
    assert bodies(await behind_gate) == ["2"]


@in_loop
async def test_polling_opens_a_gate_whose_size_or_time_is_reached() -> None:
    queue, timer = Queue(LocalCluster().client(), "q/"), HandTimer()
    condition = AllOf((Size("q/ready/", 2), Time(after_ms=500)))
    polling = await consumer(queue, "a", Gate(queue.client, "g", condition, timer=timer))
    await queue.put_all(["1", "2"])
    assert await polling.try_take(5) == []
    timer.advance(500)
    assert bodies(await polling.try_take(5)) == ["1", "2"]


@in_loop
async def test_polling_releases_one_batch_after_the_other() -> None:
    queue = Queue(LocalCluster().client(), "q/")
    polling = await consumer(queue, "a", BatchGate(queue, "g", Size("q/ready/", 2)))
    taken = []
    for body in "12345":
        await queue.put(body)
        taken.append(bodies([*await polling.try_take(), *await polling.try_take()]))
    assert taken == [[], ["1", "2"], [], ["3", "4"], []]


@either_gate
@in_loop
async def test_the_rest_starts_only_after_the_awaited_item_has_succeeded(kind: str) -> None:
    _, _, first, second = await deployment(kind)
    (backup,) = await first.take(5)
    assert (backup.name, await second.try_take(5)) == ("backup", [])
    taking = asyncio.create_task(second.take(5))
    await settle(100)
    await first.fail(backup, "disk full")
    (backup,) = await taking
    assert (backup.name, await first.try_take(5)) == ("backup", [])
    taking = asyncio.create_task(first.take(5))
    await settle(100)
    assert not taking.done()
    await second.complete(backup)
    assert bodies(await taking) == ["drop", "restart"]


@either_gate
@pytest.mark.parametrize("release", ["revive", "discard", "remove", "force"])
@in_loop
async def test_a_dead_awaited_item_holds_the_rest_until_a_person_releases_it(
    kind: str, release: str, caplog: pytest.LogCaptureFixture
) -> None:
    queue, gate, first, second = await deployment(kind)
    (backup,) = await first.take()
    await first.bury(backup, "disk full")
    taking = asyncio.create_task(second.take())
    await settle(100)
    assert not taking.done()
    assert caplog.text.count("waits for item backup, which is dead") == 1
    details = [each.details for each in await read_declarations(queue.client, b"q/")]
    status = await read_queue_status(queue.client, b"q/", details)
    (blocker,) = status.blockers
    assert (blocker.item, [blocker.dead]) == ("backup", status.dead)
    assert status.dead[0].cause == "disk full"
    assert status.dead[0].discard_command == f"coord items discard --prefix= q {backup.id}"
    if release == "force":
        await gate.force("ann")
    else:
        assert await getattr(queue, release)("backup" if release == "remove" else backup.id)
    assert bodies(await taking) == ["backup" if release == "revive" else "drop"]
    assert (await queue.find("backup") is None) == (release in ("discard", "remove"))


@either_gate
@in_loop
async def test_several_awaited_items_run_together_and_all_must_succeed(kind: str) -> None:
    both = AllOf((BACKUP, Present("q/", "restart")))
    _, _, first, second = await deployment(kind, both)
    (backup,), (restart,) = await first.take(), await second.take()
    await first.complete(backup)
    assert (restart.name, await first.try_take()) == ("restart", [])
    await second.complete(restart)
    assert bodies(await first.try_take()) == ["drop"]


@either_gate
@in_loop
async def test_a_consumer_with_a_pool_does_not_overtake_the_item_that_it_holds(kind: str) -> None:
    _, _, pool, _ = await deployment(kind, names="drop backup")
    (backup,) = await pool.take()
    assert await pool.try_take() == []
    taking = asyncio.create_task(pool.take())
    await settle(100)
    await pool.fail(backup, "disk full")
    (backup,) = await asyncio.wait_for(taking, 5)
    taking = asyncio.create_task(pool.take())
    await settle(100)
    assert (backup.name, taking.done()) == ("backup", False)
    await pool.complete(backup)
    assert bodies(await asyncio.wait_for(taking, 5)) == ["drop"]


@either_gate
@pytest.mark.parametrize("case", ["another branch", "forced", "another queue"])
@in_loop
async def test_a_gate_that_was_not_opened_by_an_item_of_the_queue_holds_nothing_back(
    kind: str, case: str
) -> None:
    awaited = Present("r/", "backup") if case == "another queue" else BACKUP
    queue, gate, first, second = await deployment(kind, AnyOf((awaited, Signal("go"))), "drop")
    if case == "forced":
        await gate.force("ann")
    elif case == "another branch":
        await queue.client.put("go")
    await IdQueue(queue.client, "r/").put("backup", name="backup")
    await queue.put("backup", name="backup")
    assert sorted(bodies([*await first.try_take(), *await second.try_take()])) == ["backup", "drop"]


@either_gate
@in_loop
async def test_running_consumers_obey_the_gate_of_the_next_deployment(kind: str) -> None:
    queue, gate, first, second = await deployment(kind, names="drop backup")
    await first.complete((await first.take())[0])
    await second.complete((await second.take())[0])
    await (gate.set(BACKUP) if isinstance(gate, QueueGate) else gate.remove())
    for name in "drop", "backup":
        await queue.put(name, name=name)
    assert (bodies(await first.try_take()), await second.try_take()) == (["backup"], [])


@on_virtual_clock
async def test_a_long_wait_for_the_awaited_item_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    _, _, first, second = await deployment("stored")
    (backup,) = await first.take()
    taking = asyncio.create_task(second.take())
    await pause(59)
    assert not caplog.text
    await pause(600)
    assert caplog.text.count("waits for item backup, which is still held as q/held/a/") == 1
    await first.complete(backup)
    assert bodies(await taking) == ["drop"]


async def restored(name: str) -> LocalClient:
    client = LocalCluster().client()
    for key, value in json.loads((GOLDEN / name).read_text()).items():
        await client.put(key, value)
    return client


@in_loop
async def test_a_gate_that_0_13_stored_with_a_queue_binds_only_the_command() -> None:
    queue = Queue(await restored("recipe-gates-0.13.json"), "closed/")
    assert await (await consumer(queue, "command", queue.gate)).try_take() == []
    program = await consumer(queue, "program")
    assert bodies(await program.try_take()) == ["rest"]
    await queue.put("more")
    await queue.gate.declare(Signal("closed/gate/signal"))
    assert await program.try_take() == []


@pytest.mark.parametrize("name", ["stored", "declared", "opened"])
@in_loop
async def test_a_present_gate_of_0_13_only_orders_the_claims(name: str) -> None:
    queue = IdQueue(await restored("recipe-gates-0.13.json"), f"{name}/")
    own = Gate(queue.client, f"gates/{name}", Present(f"{name}/", "first"))
    gate = queue.gate if name == "stored" else own
    takers = [await consumer(queue, taker, gate) for taker in "ab"]
    assert [bodies(await taker.try_take()) for taker in takers] == [["first"], ["rest"]]


@in_loop
async def test_a_stored_gate_and_its_opening_are_stored_as_before() -> None:
    queue = IdQueue(LocalCluster().client(), "q/")
    for name in "drop", "backup":
        await queue.put(name, name=name)
    gate = QueueGate(queue.client, b"q/", HandTimer())
    await gate.set(BACKUP)
    assert await gate.passed()
    kvs = (await queue.client.get("q/", prefix=True)).kvs
    stored = {kv.key.decode(): kv.value.decode() for kv in kvs}
    assert stored == json.loads((GOLDEN / "recipe-gates-0.14.json").read_text())


@pytest.mark.parametrize(
    ("prefix", "command"),
    [
        (b"queues/mail/", "coord items revive mail 7"),
        (b"my shop/-x/", "coord items revive '--prefix=my shop/' -- -x 7"),
        (b"mail-", ""),
    ],
)
def test_the_command_for_an_item_names_its_queue(prefix: bytes, command: str) -> None:
    assert item_command("revive", prefix, "7") == command
