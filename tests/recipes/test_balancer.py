"""The balancer: even turns over the living, none for the dead."""

from collections import Counter
from contextlib import ExitStack, suppress

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.errors import Unavailable
from coord.recipes.balancer import Balancer, Policy
from coord.recipes.registry import Instance, Registry
from coord.testing.local import LocalCluster, in_loop

A, B, C = (Instance(f"10.0.0.{number}:80", number) for number in (1, 2, 3))


@attrs.define
class Fixed:
    """A list of instances and a clock, both moved by hand."""

    living: tuple[Instance, ...]
    time_s: float = 0.0


def _picks(balancer: Balancer, count: int) -> Counter[str]:
    return Counter(balancer.pick().address for _ in range(count))


@given(st.integers(1, 8), st.integers(0, 100))
def test_turns_are_even_however_many_picks(instances: int, picks: int) -> None:
    living = tuple(Instance(f"h:{number}") for number in range(1, instances + 1))
    counts = _picks(Balancer(Fixed(living)), picks)
    fewest = min(counts[each.address] for each in living)
    assert max(counts.values(), default=0) - fewest <= 1


@given(st.lists(st.integers(1, 9), min_size=1, max_size=6))
def test_weighted_turns_are_as_many_as_the_weights_in_every_full_round(weights: list[int]) -> None:
    living = tuple(Instance(f"h:{i}", weight) for i, weight in enumerate(weights, 1))
    balancer = Balancer(Fixed(living), Policy.WEIGHTED)
    for _ in range(2):
        counts = _picks(balancer, sum(weights))
        assert [counts[each.address] for each in living] == weights


def test_weighted_turns_are_even_at_once_when_somebody_heavy_has_gone() -> None:
    heavy, one, other = Instance("h:1", 98), Instance("h:2"), Instance("h:3")
    for picks in range(100):
        fixed = Fixed((heavy, one, other))
        balancer = Balancer(fixed, Policy.WEIGHTED)
        _picks(balancer, picks)
        fixed.living = (one, other)
        counts = _picks(balancer, 10)
        assert abs(counts["h:2"] - counts["h:3"]) <= 4


def test_weighted_turns_are_mixed() -> None:
    balancer = Balancer(Fixed((A, Instance("h:5", 5))), Policy.WEIGHTED)
    picked = [balancer.pick().address for _ in range(6)]
    assert picked.index(A.address) not in (0, 5)


def test_the_least_busy_for_its_weight_is_picked() -> None:
    balancer = Balancer(Fixed((A, B)), Policy.LEAST_BUSY)
    with balancer.calling() as first, balancer.calling() as second, balancer.calling() as third:
        assert sorted(each.address for each in (first, second, third)) == [
            A.address, B.address, B.address,
        ]  # fmt: skip
        assert (balancer.busy(A), balancer.busy(B)) == (1, 2)
    assert (balancer.busy(A), balancer.busy(B)) == (0, 0)


def test_a_failed_instance_is_set_aside_until_its_pause_is_over() -> None:
    fixed = Fixed((A, B, C))
    balancer = Balancer(fixed, pause=5.0, now_s=lambda: fixed.time_s)
    failing = balancer.pick()
    balancer.failed(failing)
    assert balancer.paused == (failing.address,)
    assert failing.address not in _picks(balancer, 10)
    fixed.time_s = 5.0
    assert balancer.pick() == failing


def test_a_failed_instance_that_registers_again_is_picked_again() -> None:
    fixed = Fixed((A, B))
    balancer = Balancer(fixed, now_s=lambda: 0.0)
    balancer.failed(A)
    assert balancer.pick() == B
    fixed.living = (B,)
    balancer.pick()
    fixed.living = (A, B)
    assert balancer.pick() == A


def test_an_instance_is_still_picked_when_all_have_failed() -> None:
    balancer = Balancer(Fixed((A,)), now_s=lambda: 0.0)
    balancer.failed(A)
    assert balancer.pick() == A


@pytest.mark.parametrize("error", [ConnectionRefusedError, TimeoutError, Unavailable])
def test_a_call_that_could_not_be_made_counts_as_failure(error: type[Exception]) -> None:
    balancer = Balancer(Fixed((A, B)), now_s=lambda: 0.0)
    with pytest.raises(error), balancer.calling():
        raise error
    assert balancer.paused == (A.address,)


def test_an_error_of_the_callers_own_is_not_the_instances_failure() -> None:
    balancer = Balancer(Fixed((A, B)))
    with pytest.raises(ValueError, match="mine"), balancer.calling():
        raise ValueError("mine")
    assert balancer.paused == ()


def test_a_balancer_without_instances_raises() -> None:
    with pytest.raises(Unavailable, match="no instance"):
        Balancer(Fixed(())).pick()


@in_loop
async def test_an_instance_that_stopped_or_died_is_skipped_without_a_failed_call() -> None:
    cluster = LocalCluster()
    registry = Registry(cluster.client())
    stopping = registry.register("s", B)
    async with (
        registry.register("s", A, ttl=1),
        registry.register("s", C),
        registry.follow("s") as instances,
    ):
        dying = cluster.sessions[0]
        await stopping.__aenter__()
        await instances.until(lambda: len(instances.living) == 3)
        balancer = Balancer(instances)
        assert len(_picks(balancer, 3)) == 3
        await stopping.__aexit__(None, None, None)
        await instances.until(lambda: len(instances.living) == 2)
        assert B.address not in _picks(balancer, 10)
        dying.stall()
        cluster.advance(by=1)
        await instances.until(lambda: len(instances.living) == 1)
        assert set(_picks(balancer, 10)) == {C.address}


class ServerError(Exception):
    def __init__(self, status_code: int) -> None:
        self.status_code = status_code


def _fail_calls(balancer: Balancer, count: int, statuses: dict[str, int]) -> int:
    """Make calls that the given instances answer with an error, and return how many failed."""

    def request(instance: Instance) -> None:
        if instance.address in statuses:
            raise ServerError(statuses[instance.address])

    failures = 0
    for _ in range(count):
        try:
            balancer.call(request, idempotent=True)
        except ServerError:
            failures += 1
    return failures


def test_the_pause_for_server_errors_doubles_up_to_a_minute_until_a_call_succeeds() -> None:
    fixed = Fixed((A, B))
    balancer = Balancer(fixed, now_s=lambda: fixed.time_s)
    assert _fail_calls(balancer, 50, {A.address: 500}) == 5
    for pause_s in (5, 10, 20, 40, 60, 60):
        fixed.time_s += pause_s - 0.5
        assert _fail_calls(balancer, 10, {A.address: 500}) == 0
        fixed.time_s += 0.5
        assert _fail_calls(balancer, 10, {A.address: 500}) == 1
    fixed.time_s += 60
    _fail_calls(balancer, 2, {})
    assert _fail_calls(balancer, 50, {A.address: 500}) == 5
    fixed.time_s += 5
    assert balancer.paused == ()


@pytest.mark.parametrize("between", [{}, {A.address: 404}])
def test_occasional_server_errors_pause_nothing(between: dict[str, int]) -> None:
    balancer = Balancer(Fixed((A, B)), now_s=lambda: 0.0)
    for _ in range(5):
        assert _fail_calls(balancer, 8, {A.address: 503}) == 4
        _fail_calls(balancer, 2, between)
    assert balancer.paused == ()


@pytest.mark.parametrize("count", range(1, 7))
def test_server_errors_pause_at_most_half_of_the_instances(count: int) -> None:
    living = tuple(Instance(f"h:{number}") for number in range(1, count + 1))
    balancer = Balancer(Fixed(living), now_s=lambda: 0.0)
    _fail_calls(balancer, 100, {instance.address: 503 for instance in living})
    assert len(balancer.paused) == count // 2


def test_calls_that_fail_together_cause_one_pause() -> None:
    fixed = Fixed((A, B))
    balancer = Balancer(fixed, now_s=lambda: fixed.time_s)
    with suppress(ServerError), ExitStack() as calls:
        for _ in range(40):
            calls.enter_context(balancer.calling())
        raise ServerError(502)
    assert len(balancer.paused) == 1
    fixed.time_s = 5
    assert balancer.paused == ()
