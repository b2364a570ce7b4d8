"""Lanes take turns, reserve a slot only when they would starve, and cost nothing while waiting."""

from collections import Counter

from coord.workers.limits.lanes import Lanes


class _Slots:
    """Lanes with free slots by limit; limits without a number admit everything."""

    def __init__(self, **free: int) -> None:
        self.lanes = Lanes()
        self.free = Counter(free)
        self.looks = 0
        self._added = 0

    def add(self, *kinds: str) -> None:
        for kind in kinds:
            self._added += 1
            self.lanes.add(b"5%020xq" % self._added, kind.split())

    def admit(self, freed: str = "") -> list[str]:
        for name in freed.split():
            self.free[name] += 1
            self.lanes.wake(name)
        admitted = []
        while not self.lanes.is_settled:
            for limits in self.lanes.choose(self._room, 100).values():
                self.free.subtract(name for name in limits if name in self.free)
                admitted.append(" ".join(limits))
        return admitted

    def _room(self, name: str) -> int | None:
        self.looks += 1
        return self.free.get(name)


def test_tenants_take_turns_also_without_a_rule_of_their_own() -> None:
    slots = _Slots(p=5)
    slots.add(*["a p"] * 100, "b p", "b p", "c p")
    assert slots.admit() == ["a p", "b p", "c p", "a p", "b p"]


def test_a_job_reserves_a_slot_once_it_waits_for_the_same_limit_again() -> None:
    slots = _Slots(a=0, b=0)
    slots.add("a b", *["a", "b"] * 9)
    assert slots.admit() == []
    assert [slots.admit(freed) for freed in "abab"] == [["a"], ["b"], [], ["a b"]]


def test_a_reserved_slot_is_passed_on_when_its_job_leaves() -> None:
    slots = _Slots(a=0, b=0)
    slots.add("a b", *["a", "b"] * 9)
    assert [slots.admit(freed) for freed in ("", *"aba")][-1] == []
    slots.lanes.remove(b"5%020xq" % 1)
    assert slots.admit() == ["a"]


def test_a_decision_does_not_look_at_all_the_lanes_that_wait() -> None:
    slots = _Slots(p=0, t=0)
    slots.add(*(f"p t user.{number}" for number in range(5_000)))
    for _ in range(3):
        slots.looks = 0
        admitted = [len(slots.admit(freed)) for freed in ("t t", "p", "p", "p p", "t", "t")]
        assert admitted == [0, 1, 1, 0, 1, 1]
    assert slots.looks < 100
