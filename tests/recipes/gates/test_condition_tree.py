"""Trees of conditions, whatever their leaves are: when they are met, and which are refused."""

import pytest

from coord.recipes.gates.condition_tree import DEPTH_MAX, leaves, shape_error
from coord.recipes.gates.conditions import AllOf, AnyOf, Condition, Signal

A, B, C = Signal("a"), Signal("b"), Signal("c")


@pytest.mark.parametrize(
    ("condition", "moments", "met"),
    [
        (AnyOf((A, B)), [], None),
        (AnyOf((A, B)), [3, 7], 3),
        (AllOf((A, B)), [3], None),
        (AllOf((A, B)), [3, 7], 7),
        (AllOf(()), [], None),
    ],
)
def test_any_is_met_with_the_first_of_its_conditions_and_all_with_the_last(
    condition: AnyOf | AllOf, moments: list[int], met: int | None
) -> None:
    assert condition.met_at(moments) == met


def test_the_caller_says_how_many_leaves_are_allowed() -> None:
    tree = AllOf((A, AnyOf((B, C))))
    assert leaves(tree) == (A, B, C)
    assert shape_error(tree, 3) == ""
    assert shape_error(tree, 2) == "3 conditions; the maximum is 2"


def test_combinations_may_be_nested_up_to_a_limit_and_are_never_empty() -> None:
    tree: Condition = A
    for _ in range(DEPTH_MAX):
        tree = AllOf((tree,))
    assert shape_error(tree, 1) == ""
    assert "deeper than 8" in shape_error(AnyOf((tree,)), 1)
    assert shape_error(AllOf((A, AnyOf(()))), 2) == "an 'any' condition must not be empty"
