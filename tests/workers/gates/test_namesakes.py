"""Recipes and jobs have gates and conditions of the same names; a mix-up names the right import."""

import pytest

from coord import Misuse, recipes, workers
from coord.testing import LocalCluster
from coord.workers.gates.gate import check_gate
from coord.workers.pipelines.checks import check

OF_RECIPES = [
    ("Size", recipes.Size("items/", 3)),
    ("Signal", recipes.Signal("go")),
    ("Time", recipes.Time(at_unix_ms=5)),
    ("AllOf", recipes.AllOf((recipes.Signal("go"),))),
    ("Time", workers.AnyOf((workers.Signal("go"), recipes.Time(5)))),  # type: ignore[arg-type]
]


@pytest.mark.parametrize(("name", "condition"), OF_RECIPES)
def test_gates_and_stages_of_jobs_refuse_conditions_of_recipes(name, condition):
    with pytest.raises(Misuse, match=f"from coord.workers import {name}$"):
        check_gate(workers.Gate("release", condition))
    with pytest.raises(Misuse, match=f"from coord.workers import {name}$"):
        check(workers.Pipeline("p", (workers.Stage("s", gate=condition),)))


@pytest.mark.parametrize("condition", [workers.Signal("go"), workers.AnyOf((workers.Time(5),))])
def test_a_gate_of_recipes_refuses_conditions_of_jobs(condition):
    with pytest.raises(Misuse, match=f"from coord.recipes import {type(condition).__name__}$"):
        recipes.Gate(LocalCluster().client(), "release", condition)


def test_each_kind_of_gate_is_refused_in_place_of_the_other():
    client = LocalCluster().client()
    of_recipes = recipes.Gate(client, "release", recipes.Signal("go"))
    of_jobs = workers.Gate("release", workers.Signal("go"))
    with pytest.raises(Misuse, match=r"from coord\.workers import Gate$"):
        check_gate(of_recipes)  # type: ignore[arg-type]
    with pytest.raises(Misuse, match=r"from coord\.recipes import Gate$"):
        recipes.Consumer(recipes.Queue(client, "q/"), None, "c", of_jobs)  # type: ignore[arg-type]
