"""A fork can list its own modules without the inherited ones."""

import sys
from types import ModuleType

import pytest

from coord.process import loaded_modules
from coord.process.loaded_modules import list_module_names, skip_loaded_modules

pytestmark = pytest.mark.quick


def test_all_modules_are_listed_by_default():
    assert list_module_names() == list(sys.modules)


def test_only_later_modules_are_listed_even_if_skipped_ones_are_deleted(monkeypatch):
    monkeypatch.setattr(loaded_modules, "_marker", "")
    sys.modules["library"] = ModuleType("library")
    skip_loaded_modules()
    del sys.modules["library"]
    for name in ("shop", "shop.mail"):
        monkeypatch.setitem(sys.modules, name, ModuleType(name))
    assert list_module_names() == ["shop", "shop.mail"]
