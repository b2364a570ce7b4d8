"""Functions by business key: finding them, signal-or-start, idempotency keys, and taking turns."""

import asyncio
from typing import Any

import pytest

from coord.errors import MaybeDone, Misuse, Refused
from coord.testing.local import in_loop
from coord.workers import App, AsyncKit, BadArguments, Flow, Kit, Limit, NoRetry, State, Unique
from tests.workers.flows.both import Shop, do
from tests.workers.flows.test_steps import keys


class Digests:
    """Collects comments until none has come for a minute, and then sends them."""

    def __init__(self, **options: Any) -> None:
        self.app = App()
        self.sent: list[list[str]] = []
        self.during_last_step: list[Any] = []

        def send(items: list[str]) -> None:
            if "poison" in items:
                raise NoRetry("poison")
            self.sent.append(items)
            while self.during_last_step:
                self.during_last_step.pop(0)()

        def digest(flow: Flow, user: str, language: str = "en") -> int:
            items = []
            while item := flow.wait("comment", str, minutes=1, default=""):
                items.append(item)
            flow.step(send, items)
            return len(items)

        self.job: Any = self.app.job(**{"unique": Unique(key="{user}"), **options})(digest)

    def comment(self, text: str, **options: Any) -> Any:
        return self.app.signal_or_start(self.job.call("ann"), "comment", text, **options)


def test_a_key_finds_its_function_until_the_result_expires() -> None:
    digests = Digests()
    with Kit(digests.app) as kit:
        assert digests.job.find(user="ann") is None
        for comment in ("first", "second"):
            started = digests.job.enqueue("ann", "de")
            digests.job.find(user="ann").signal("comment", comment)
            kit.advance(minutes=1)
            found = digests.job.find(user="ann")
            assert (found.id, found.result()) == (started.id, 1)
        assert (keys(kit), digests.job.find(user="ann")) == ([], None)
        for wrong in ({"language": "de"}, {"usr": "ann"}, {"user": 3}):
            with pytest.raises(BadArguments):
                digests.job.find(**wrong)


def test_job_and_signal_are_stored_in_one_transaction() -> None:
    digests = Digests()
    with Kit(digests.app) as kit:
        kit.limits.set("queue.default", Limit(concurrency=1))
        found = digests.comment("a").status()
        (signal,) = kit.client.get("coord/signal/", prefix=True).kvs
        assert (found.state, found.kv.create_revision) == (State.PARKED, signal.create_revision)
        assert digests.comment("b").id == found.id
        kit.advance(minutes=1)
        assert digests.sent == [["a", "b"]]


@in_loop
async def test_concurrent_senders_start_one_function_and_send_each_key_once(
    monkeypatch: Any,
) -> None:
    digests = Digests()
    async with AsyncKit(digests.app) as kit:
        txn = kit.store.client.txn

        async def interleaved(*args: Any, **named: Any) -> Any:
            await asyncio.sleep(0)
            return await txn(*args, **named)

        monkeypatch.setattr(kit.store.client, "txn", interleaved)
        send, call = digests.app.signal_or_start_async, digests.job.call("ann")
        sent = await asyncio.gather(
            *(send(call, "comment", x, idempotency_key=x) for x in "abcabc")
        )
        await kit.advance(minutes=1)
        assert len({each.id for each in sent}) == 1
        assert list(map(sorted, digests.sent)) == [["a", "b", "c"]]


def test_a_signal_during_the_last_step_is_named_in_the_ending() -> None:
    digests = Digests()
    with Kit(digests.app) as kit:
        handle = digests.comment("first")
        digests.during_last_step = [lambda: handle.signal("comment", "second")]
        kit.advance(minutes=5)
        assert (digests.sent, handle.wait().unconsumed_signals) == ([["first"]], ("comment",))
        assert digests.app.flows.view(handle.id).signals == {"comment": 1}


def test_a_signal_is_refused_if_the_job_ends_before_it_is_stored(monkeypatch: Any) -> None:
    digests = Digests()
    with Kit(digests.app) as kit:
        handle, world = digests.comment("first"), kit._world
        get = world.client.get

        async def slow(*args: Any, **named: Any) -> Any:
            monkeypatch.undo()
            await world.store.cancel(handle.id)
            return await get(*args, **named)

        monkeypatch.setattr(world.client, "get", slow)
        with pytest.raises(Refused, match="has ended"):
            handle.signal("comment", "second")


@pytest.mark.parametrize("result_ttl", [0, 3_600])
def test_signal_or_start_during_the_last_step_starts_a_successor(result_ttl: int) -> None:
    digests = Digests(result_ttl=result_ttl)
    with Kit(digests.app) as kit:
        digests.comment("a")
        digests.during_last_step = [lambda: digests.comment("b"), lambda: digests.comment("c")]
        kit.advance(minutes=5)
        assert (digests.sent, keys(kit)) == ([["a"], ["b", "c"]], [])


def test_a_new_signal_does_not_overtake_those_to_be_forwarded() -> None:
    digests = Digests()
    with Kit(digests.app) as kit:
        lease = kit.client.grant(ttl=86_400).lease  # of a waker that is elected, and does nothing
        kit.client.put(f"coord/waker/{lease:x}", lease=lease)
        digests.comment("a")
        digests.during_last_step = [lambda: digests.comment("b")]
        kit.advance(minutes=5)
        digests.comment("c")
        kit.advance(minutes=5)
        assert digests.sent == [["a"], ["b", "c"]]


def test_a_forwarded_signal_waits_while_other_values_have_its_key() -> None:
    digests = Digests(unique=Unique(key="{user}-{language}"))

    def comment(user: str, language: str, text: str) -> Any:
        return digests.app.signal_or_start(digests.job.call(user, language), "comment", text)

    with Kit(digests.app) as kit:
        lease = kit.client.grant(ttl=86_400).lease  # of a waker that is elected, and does nothing
        kit.client.put(f"coord/waker/{lease:x}", lease=lease)
        first = comment("ann", "de-ch", "a")
        digests.during_last_step = [lambda: comment("ann", "de-ch", "b")]
        kit.advance(minutes=5)
        digests.job.enqueue("ann-de", "ch")
        comment("ann-de", "ch", "c")
        kit.client.revoke(lease)
        kit.run()
        assert digests.app.flows.view(first.id).signals == {"comment": 1}
        kit.advance(minutes=10)
        assert digests.sent == [["a"], ["c"], ["b"]]
        assert not kit.client.get("coord/forward/", prefix=True).kvs


def test_a_signal_that_nobody_waits_for_starts_one_function() -> None:
    digests = Digests()
    with Kit(digests.app) as kit:
        handle = digests.app.signal_or_start(digests.job.call("ann"), "coment")
        kit.advance(minutes=5)
        assert (digests.sent, handle.wait().unconsumed_signals) == ([[]], ("coment",))


def test_a_dead_function_keeps_its_key_for_signals() -> None:
    digests = Digests()
    with Kit(digests.app) as kit:
        dead = digests.comment("poison")
        kit.advance(days=3)
        assert digests.comment("a").id == digests.job.find(user="ann").id == dead.id
        digests.app.flows.answer(dead.id, "send", None)
        kit.advance(minutes=1)
        assert (digests.sent, keys(kit)) == ([["a"]], [])


def test_an_idempotency_key_holds_after_a_lost_answer_and_after_the_end() -> None:
    digests = Digests()
    with Kit(digests.app) as kit:
        handle = digests.comment("a", idempotency_key="1")
        client: Any = kit._world.client
        txn = client.txn

        async def unanswered(compare: Any = (), success: Any = (), failure: Any = ()) -> Any:
            client.lose_answers(int(bool(compare)))
            return await txn(compare, success, failure)

        client.txn = unanswered
        with pytest.raises(MaybeDone):
            handle.signal("comment", "b", idempotency_key="2")
        client.txn = txn
        for _ in range(3):
            handle.signal("comment", "b", idempotency_key="2")
            assert digests.comment("a", idempotency_key="1").id == handle.id
            kit.advance(days=3)
        assert digests.sent == [["a", "b"]]
        assert not kit.client.get("coord/receipt/", prefix=True).kvs


def test_signal_or_start_says_why_it_cannot() -> None:
    digests = Digests(unique=Unique(key="{user}", window=3_600))
    app, plain = digests.app, digests.app.job(name="plain", unique=Unique())(lambda: None)
    with Kit(app) as kit:
        for call, why in [
            (plain.call(), "cannot receive signals"),
            (digests.job.options(unique=None).call("ann"), "needs a unique key"),
            (digests.job, "a call"),
        ]:
            with pytest.raises(Misuse, match=why):
                app.signal_or_start(call, "comment")
        digests.comment("a")
        kit.advance(minutes=1)
        with pytest.raises(Refused, match="still reserved"):
            digests.comment("b")


def test_functions_with_one_order_key_take_turns_across_all_waits(shop: Shop, kit: Kit) -> None:
    child = shop.app.job(name="child", delay=10)(lambda: None)

    async def transfer(flow: Any) -> None:
        await do(flow.step(shop.note, flow.id))
        flow.undo(shop.note, flow.id)
        await do(flow.sleep(10))
        await do(flow.wait("never", timeout=10, default=None))
        await do(flow.fan_out([child.call()] * 2, concurrency=1))
        await do(flow.step(shop.note, flow.id))

    job = shop.durable(transfer, order="account.7")
    first, second = job.enqueue(), job.enqueue()
    third = shop.app.signal_or_start(job.options(unique=Unique()).call(), "never")
    kit.advance(seconds=45)
    second.cancel()
    kit.advance(minutes=5)
    assert shop.effects == [each.id for each in (first, second, third) for _ in range(2)]


class Orders:
    """A function that charges, and then dies while the warehouse is down."""

    def __init__(self, **unique: Any) -> None:
        self.app, self.is_up = App(), False
        self.did: list[str] = []

        def reserve() -> None:
            if not self.is_up:
                raise NoRetry("the warehouse refuses")

        @self.app.job(unique=Unique(key="{order}", policy="keep", **unique))
        def fulfil(flow: Flow, order: int) -> None:
            flow.step(self.did.append, "charged")
            flow.step(reserve)
            flow.wait("packed")

        self.job: Any = fulfil


@pytest.mark.parametrize("how", ["retry", "answer", "redo"])
@pytest.mark.parametrize(("window", "hours"), [(0, 0), (3_600, 0), (3_600, 2)])
def test_a_function_that_runs_again_has_its_key_until_it_ends(
    how: str, window: int, hours: int
) -> None:
    orders = Orders(window=window)
    with Kit(orders.app, check_flows=False) as kit:
        first = orders.job.enqueue(7)
        kit.advance(hours=hours)
        orders.is_up = True
        if how == "retry":
            orders.app.jobs.replay(first.id)
        elif how == "answer":
            orders.app.flows.answer(first.id, "reserve", None)
        else:
            orders.app.flows.redo(first.id, "reserve")
        assert orders.job.enqueue(7).id == first.id
        first.signal("packed")
        kit.advance(hours=2)
        assert (first.status().state, orders.did) == (State.DONE, ["charged"])
        assert orders.job.enqueue(7).id != first.id


def test_a_retry_is_refused_while_another_function_has_the_key() -> None:
    orders = Orders()
    with Kit(orders.app, check_flows=False) as kit:
        first = orders.job.enqueue(7)
        kit.run()
        orders.is_up = True
        second = orders.job.enqueue(7)
        with pytest.raises(Refused, match=f"taken by job {second.id}"):
            orders.app.jobs.replay(first.id)
        assert first.status().state is State.DEAD
        orders.app.jobs.replay(first.id, undo=True)
        assert first.wait().state is State.CANCELLED
        assert orders.job.find(order=7).id == second.id
