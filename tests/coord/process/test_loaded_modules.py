"""A fork can list its own modules without the inherited ones."""

import sys
from types import ModuleType

import pytest

from coord.process import loaded_modules
from coord.process.loaded_modules import list_lazy_names, list_module_names, skip_loaded_modules


@pytest.fixture(autouse=True)
def nothing_skipped(monkeypatch):
    monkeypatch.setattr(loaded_modules, "_marker", "")
    monkeypatch.setattr(loaded_modules, "_skipped_lazy_names", set())


def test_all_modules_are_listed_by_default():
    assert list_module_names() == list(sys.modules)
    assert list_lazy_names() == sorted(sys.lazy_modules)


def test_only_later_lazy_imports_are_listed():
    skip_loaded_modules()
    exec("lazy import unknown_shop.mail", {})
    try:
        assert list_lazy_names() == ["unknown_shop.mail"]
    finally:
        sys.lazy_modules.discard("unknown_shop.mail")


def test_only_later_modules_are_listed_even_if_skipped_ones_are_deleted(monkeypatch):
    sys.modules["library"] = ModuleType("library")
    skip_loaded_modules()
    del sys.modules["library"]
    for name in ("shop", "shop.mail"):
        monkeypatch.setitem(sys.modules, name, ModuleType(name))
    assert list_module_names() == ["shop", "shop.mail"]
