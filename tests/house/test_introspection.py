"""`dir`, `help` and stubs tell the truth about every public module."""

import ast
import importlib
import inspect
import pydoc
from pathlib import Path
from types import ModuleType

import pytest

from coord.recipes import blocking
from tests.house.blocking_types import ROOT, STUBS
from tests.house.test_public_api import FACES, LAZY


def public_module(name: str) -> ModuleType:
    """Import a module, or skip the test if it needs an extra that is missing."""
    try:
        module = importlib.import_module(name)
        inspect.getmembers(module)
    except ModuleNotFoundError as error:
        if str(error.name).startswith("coord"):
            raise
        pytest.skip(f"{error.name} is not installed")
    return module


@pytest.mark.parametrize("name", sorted({*FACES, *LAZY}))
def test_dir_and_help_show_every_public_name(name: str) -> None:
    module = public_module(name)
    assert set(module.__all__) <= set(dir(module))
    text = pydoc.plain(pydoc.render_doc(module))
    shown = [each for each in module.__all__ if not inspect.ismodule(getattr(module, each))]
    assert [each for each in shown if each not in text] == []
    assert "public_dir" not in dir(module)


@pytest.mark.parametrize("path", STUBS, ids=lambda path: "/".join(path.parts[-2:]))
def test_every_name_in_a_stub_exists_at_run_time(path: Path) -> None:
    parts = path.relative_to(ROOT).with_suffix("").parts
    module = public_module("coord." + ".".join(p for p in parts if p not in ("coord", "__init__")))
    for node in ast.parse(path.read_text()).body:
        match node:
            case ast.ClassDef(name=name, body=body, bases=bases):
                cls = getattr(module, name)
                assert inspect.isclass(cls)
                assert all(issubclass(cls, getattr(module, ast.unparse(each))) for each in bases)
                for each in body:
                    if isinstance(each, ast.FunctionDef) and not each.decorator_list:
                        assert callable(getattr(cls, each.name))
            case ast.FunctionDef(name=name) | ast.AnnAssign(target=ast.Name(id=name)):
                assert hasattr(module, name)
            case ast.Assign(targets=[ast.Name(id=name)]):
                assert name.startswith("_") or hasattr(module, name)
            case ast.ImportFrom(names=names):
                assert all(hasattr(module, each.name) for each in names if each.asname == each.name)


def test_help_shows_a_blocking_method_with_its_arguments_and_contract() -> None:
    text = pydoc.plain(pydoc.render_doc(blocking.Lock))
    assert "|  acquire(" in text
    assert "StillHeld" in text


def test_no_method_hides_a_name_in_the_annotations_of_its_class() -> None:
    """Annotations are evaluated late, so `list[str]` would then subscript the method `list`."""
    hidden = []
    for folder in ("coord", "recipes", "transport", "workers"):
        for path in (ROOT / folder).rglob("*.py"):
            for node in ast.walk(ast.parse(path.read_text())):
                if isinstance(node, ast.ClassDef):
                    hidden += [f"{path}:{name.lineno}" for name in _find_hidden_names(node)]
    assert hidden == []


def _find_hidden_names(owner: ast.ClassDef) -> list[ast.Name]:
    methods = [
        node for node in owner.body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    ]
    annotations = [node.annotation for node in owner.body if isinstance(node, ast.AnnAssign)]
    for method in methods:
        arguments = (node for node in ast.walk(method.args) if isinstance(node, ast.arg))
        annotations += filter(None, (method.returns, *(each.annotation for each in arguments)))
    names = {method.name for method in methods}
    nodes = (node for annotation in annotations for node in ast.walk(annotation))
    return [node for node in nodes if isinstance(node, ast.Name) and node.id in names]
