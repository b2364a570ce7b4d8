"""Kept modules are imported from their copies, together with the modules that they import."""

import compileall
import importlib
import py_compile
import sys

import pytest

import coord
from coord.process import kept_code

FILES = {
    "__init__": "SHARED = 1",
    "first": '''"""An example:
import missing
"""
from coord.sample import (
    SHARED,
    second as renamed,
)
lazy import coord.sample.optional
TOTAL = SHARED + renamed.VALUE
''',
    "second": "import coord.sample.third\nfrom coord.sample.fourth import VALUE  # , other",
    "third": "",
    "fourth": "VALUE = 2",
    "optional": "",
}


@pytest.fixture
def package(tmp_path, monkeypatch):
    folder = tmp_path / "sample"
    folder.mkdir()
    for name, text in FILES.items():
        (folder / f"{name}.py").write_text(text)
    monkeypatch.setattr(coord, "__path__", [*coord.__path__, str(tmp_path)])
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    monkeypatch.setattr(kept_code, "_finder", kept_code._KeptFinder())
    yield folder
    del coord.sample
    for name in [name for name in sys.modules if name.startswith("coord.sample")]:
        del sys.modules[name]


@pytest.mark.parametrize("bytecode", ["cached", "written", "none"])
def test_modules_are_imported_as_they_were_when_they_were_kept(package, monkeypatch, bytecode):
    monkeypatch.setattr(sys, "dont_write_bytecode", bytecode == "none")
    if bytecode == "cached":
        compileall.compile_dir(package, quiet=1)
    kept_code.keep_code(["coord.sample.first.TOTAL"])
    assert [name for name in sys.modules if name.startswith("coord.sample.")] == []
    (package / "fourth.py").write_text("VALUE = 200")
    unchecked = py_compile.PycInvalidationMode.UNCHECKED_HASH  # Python would trust this bytecode
    py_compile.compile(package / "fourth.py", invalidation_mode=unchecked)
    for name in ("first", "second", "third", "optional"):
        (package / f"{name}.py").unlink()

    first = importlib.import_module("coord.sample.first")
    assert (first.TOTAL, first.__file__) == (3, str(package / "first.py"))
    with pytest.raises(ImportError):
        importlib.import_module("coord.sample.optional")


@pytest.mark.parametrize("name", ["second", "third", "fourth"])
def test_a_missing_module_is_an_error_immediately(package, name):
    (package / f"{name}.py").unlink()
    with pytest.raises(ImportError, match=name):
        kept_code.keep_code(["coord.sample.first"])
