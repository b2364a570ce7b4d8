"""`flow.repeat` keeps exactly the state that its rounds return."""

import pytest

from tests.workers.flows.releases import Releases

CART = """
from dataclasses import dataclass, field
@dataclass
class Cart:
    items: list = field(default_factory=list)
    def put(self, cents): self.items.append(cents)
def add(flow, cart):
    if not (cents := flow.wait('go')): return Done(cart)
    cart.put(flow.step(did, cents))
    return cart
async def add_async(flow, cart):
    if not (cents := await flow.wait('go')): return Done(cart)
    cart.put(await flow.step(did, cents))
    return cart
"""


def send(releases: Releases, *values: int) -> None:
    for each in values:
        releases.handle.signal("go", each)
        releases.kit.run()


@pytest.mark.parametrize("loop", ["flow.repeat(add, first)", "await flow.repeat(add_async, first)"])
def test_loop_state_survives_replays_and_step_records_are_dropped(
    releases: Releases, loop: str
) -> None:
    releases.deploy(f"first = Cart(); cart = {loop}; return cart.items, first.items", CART)
    send(releases, 10, 20, 30)
    assert len(releases.records) == 2
    assert releases.app.flows.saved(releases.handle.id) == {"items": [10, 20, 30]}
    send(releases, 0)
    assert (releases.handle.result(), releases.effects) == ([[10, 20, 30], []], [10, 20, 30])


def test_loops_nest_and_a_round_may_wait_anywhere(releases: Releases) -> None:
    rounds = """
        def tenant(flow, left):
            if not left: return Done()
            flow.repeat(page, 0, name=left[0]); flow.sleep(seconds=1)
            return left[1:]
        def page(flow, number, name):
            flow.step(did, f'{name}{number}'); flow.sleep(seconds=1)
            return number + 1 if number < 1 else Done()
    """
    releases.deploy("flow.repeat(tenant, ['a', 'b']); flow.sleep(seconds=1)", rounds)
    releases.kit.advance(seconds=7)
    assert (releases.handle.result(), releases.effects) == (None, ["a0", "a1", "b0", "b1"])


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        ("def each(flow, n): pass\nflow.repeat(each, 0)", "each has returned None"),
        ("def each(flow, n, all): all.append(n); return n\nflow.repeat(each, 0, [])", "`all`"),
        ("all = []\ndef each(flow, n): all.append(n); return n\nflow.repeat(each, 0)", "`all`"),
        ("t = 0\ndef each(flow, n):\n  nonlocal t; t += 1; return n\nflow.repeat(each, 0)", "`t`"),
        ("class A:\n  def each(self, flow, n): self.n += 1; return n\n"
         "a = A(); a.n = 0; flow.repeat(a.each, 0)", "`self.n`"),
    ],
)  # fmt: skip
def test_a_change_that_a_replay_would_lose_suspends_the_job(
    releases: Releases, body: str, problem: str
) -> None:
    releases.deploy(body)
    assert problem in releases.suspension


def test_a_loop_does_not_get_the_state_of_another(releases: Releases) -> None:
    releases.deploy("flow.repeat(add, Cart())", CART)
    send(releases, 10)
    releases.deploy("other = lambda flow, cart: add(flow, cart)\nflow.repeat(other, Cart())", CART)
    assert "a different function" in releases.suspension


@pytest.mark.parametrize(
    ("body", "name"),
    [
        ("cart = Cart()\nfor _ in flow.loop('ab', state=cart): cart.put(1)", "`cart`"),
        ("cart = Cart()\nfor _ in flow.loop('ab'): cart.put(1)\nreturn cart", "`cart`"),
        ("out = flow.loop('a', state=0)\nfor _ in out:\n  for _ in flow.loop('ab'): out.state += 1",
         "`out.state`"),
    ],
)  # fmt: skip
def test_the_older_loop_is_suspended_before_it_loses_a_change(
    releases: Releases, body: str, name: str
) -> None:
    releases.deploy(body, CART)
    assert f"modifies {name} in its rounds" in releases.suspension


def test_the_older_loop_may_change_what_nothing_needs_later(releases: Releases) -> None:
    body = """
        first, request = Cart(), Cart()
        loop = flow.loop('abc', state=first)
        for each in loop:
            request.items = [each]
            loop.state.items.append(flow.step(did, request).items[0]); flow.sleep(seconds=1)
        return loop.state.items
    """
    releases.deploy(body, CART)
    releases.kit.advance(seconds=3)
    assert releases.handle.result() == list("abc")
