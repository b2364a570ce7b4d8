"""Renamed classes, functions and methods can still be used by their released names."""

import asyncio
import importlib
import inspect
import re
import sys
from operator import attrgetter
from types import ModuleType
from unittest.mock import Mock, call

import pytest

from coord.old_names.renamed import RENAMED, RENAMED_IN_MOVED, add_old_names
from coord.workers import Pipeline, RunDone, Stage


def test_every_old_name_leads_to_something_and_hides_nothing() -> None:
    assert not RENAMED.keys() & RENAMED_IN_MOVED.keys()
    for name, entries in (RENAMED | RENAMED_IN_MOVED).items():
        module = importlib.import_module(name)
        add_old_names(name)
        for entry in entries.split():
            old, new = entry.split("=")
            owner, _, attribute = old.rpartition(".")
            if old.endswith(")"):
                path, keyword = old.removesuffix(")").split("(")
                found = attrgetter(path)(module)
                function = found.__init__ if inspect.isclass(found) else found
                assert keyword in inspect.signature(function).parameters, (name, entry)
                assert new in inspect.signature(inspect.unwrap(function)).parameters, (name, entry)
            elif owner:
                found = getattr(module, owner)
                source = inspect.getsource(found)
                used = [new]
                if new.startswith("@"):
                    adapter = getattr(found, attribute)
                    adapter = getattr(adapter, "fget", adapter)
                    used = re.findall(r"self\.(\w+)", inspect.getsource(adapter))
                for each in used:
                    assert hasattr(found, each) or f"self.{each}" in source, (name, entry)
                assert f"\n    def {attribute}(" not in source, (name, entry)
            else:
                home, _, new = new.rpartition(":")
                found = getattr(module, old)
                if home and f" {old}(" in entries:
                    found = found.__wrapped__  # it also takes a released keyword
                assert found is getattr(importlib.import_module(home or name), new)


def test_an_old_attribute_reads_and_writes_the_new_one(monkeypatch) -> None:
    class Pool:
        size = 1

        def poll(self) -> int:
            return self.size

    module = ModuleType("pools")
    vars(module)["Pool"] = Pool
    monkeypatch.setitem(sys.modules, "pools", module)
    monkeypatch.setitem(RENAMED, "pools", "Crew=Pool Pool.look=poll Pool.hands=size way=sys:path")
    add_old_names("pools")

    pool = module.Crew()
    pool.hands = 3
    assert (pool.look(), pool.size, module.Crew.look(pool)) == (3, 3, 3)
    assert module.way is sys.path
    with pytest.raises(AttributeError, match="'pools' has no attribute 'other'"):
        _ = module.other


def test_a_renamed_parameter_is_taken_by_both_names(monkeypatch) -> None:
    class Chore:
        def __init__(self, tenure) -> None:
            self.tenure = tenure

        async def run(self, tenure):
            return tenure

    module = ModuleType("chores")
    vars(module)["Chore"] = Chore
    monkeypatch.setitem(sys.modules, "chores", module)
    monkeypatch.setitem(RENAMED, "chores", "Chore(term)=tenure Chore.run(term)=tenure")
    add_old_names("chores")
    add_old_names("chores")

    made = [module.Chore(1), module.Chore(term=2), module.Chore(tenure=3)]
    assert [each.tenure for each in made] == [1, 2, 3]
    assert asyncio.run(made[0].run(term=4)) == 4
    with pytest.raises(TypeError, match="'term'"):
        module.Chore(term=1, tenure=2)


@pytest.mark.parametrize(
    ("path", "parameters", "expected"),
    [
        ("session.WorkerSession.ended", "held outcome", call.on_outcomes([(0, 1)])),
        ("session.WorkerSession.settled", "held verdict how", call.on_settled([(0, 1, 2)])),
        ("session.WorkerSession.freed", "held", call.release_ops([0])),
        ("child_pool.ChildPool.answered", "child held outcome", call.on_answered(0, [(1, 2)])),
        ("fetcher.Fetcher.let_go", "queue claim", call.on_claim_ended(0, 1)),
        ("fetcher.QueueFetcher.let_go", "claim", call.on_claim_ended(0)),
        ("offers.Offers.let_go", "claim", call.on_claim_ended(0)),
    ],
)
def test_a_method_for_one_job_passes_on_a_batch_of_one(path, parameters, expected) -> None:
    module, owner, method = path.split(".")
    found = getattr(importlib.import_module(f"coord.workers.worker.{module}"), owner)
    instance = Mock(spec=found)
    getattr(found, method)(instance, **{name: at for at, name in enumerate(parameters.split())})
    assert instance.mock_calls == [expected]


def test_a_pipeline_still_tells_whether_it_has_what_0_5_0_brought() -> None:
    plain, gated = Stage("a"), Stage("b", gate=RunDone("etl"))
    assert not Pipeline("p", (plain,)).needs_repairs  # type: ignore[attr-defined]
    assert Pipeline("p", (plain, gated)).needs_repairs  # type: ignore[attr-defined]
