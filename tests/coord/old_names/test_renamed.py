"""Renamed classes, functions and methods can still be used by their released names."""

import importlib
import inspect
import sys
from types import ModuleType

import pytest

from coord.old_names.renamed import RENAMED, add_old_names


def test_every_old_name_leads_to_something_and_hides_nothing() -> None:
    for name, entries in RENAMED.items():
        module = importlib.import_module(name)
        add_old_names(name)
        for entry in entries.split():
            old, new = entry.split("=")
            owner, _, attribute = old.rpartition(".")
            if owner:
                found = getattr(module, owner)
                source = inspect.getsource(found)
                assert hasattr(found, new) or f"self.{new}" in source, (name, entry)
                assert f"\n    def {attribute}(" not in source, (name, entry)
            else:
                home, _, new = new.rpartition(":")
                assert getattr(module, old) is getattr(importlib.import_module(home or name), new)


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
