"""Imports by name go one way too. import-linter sees only import statements."""

import re
import tomllib
from pathlib import Path

import grimp
import pytest

ROOT = Path(__file__).resolve().parents[2]
BY_NAME = re.compile(
    r"""(?:import_module|import_permanently|__import__)\(\s*["'](coord[\w.]*)["']"""
)


@pytest.fixture(scope="module")
def graph() -> grimp.ImportGraph:
    return grimp.build_graph("coord", cache_dir=None)


def closes_a_circle(graph: grimp.ImportGraph, importer: str, imported: str) -> bool:
    """Tell whether the package of `imported` depends on that of `importer`, where they part."""
    ours, theirs = importer.split("."), imported.split(".")
    for depth, (our_name, their_name) in enumerate(zip(ours, theirs, strict=False), 1):
        if our_name != their_name:
            our_package, their_package = ".".join(ours[:depth]), ".".join(theirs[:depth])
            return graph.chain_exists(their_package, our_package, as_packages=True)
    return False


def test_no_import_by_name_closes_a_circle(graph, project_files: list[str]) -> None:
    imports = [
        ("coord." + path.removeprefix("coord/").removesuffix(".py").replace("/", "."), imported)
        for path in project_files
        if re.fullmatch(r"(coord|recipes|transport|workers)/.*(?<!__init__)\.py", path)
        for imported in BY_NAME.findall((ROOT / path).read_text())
    ]
    assert imports
    assert [pair for pair in imports if closes_a_circle(graph, *pair)] == []


def test_an_upward_import_would_be_found(graph) -> None:
    assert closes_a_circle(graph, "coord.client.locks", "coord.recipes.block_lock")
    assert closes_a_circle(graph, "coord.workers.app.django_setup", "coord.django.other_apps")


def test_the_contracts_see_lazy_imports(graph) -> None:
    (found,) = graph.get_import_details(
        importer="coord.workers.app.stores", imported="coord.workers.flows.store"
    )
    assert found["line_contents"].startswith("lazy ")


def test_each_excused_import_is_lazy_and_has_its_reason(graph) -> None:
    text = (ROOT / "pyproject.toml").read_text()
    contracts = tomllib.loads(text)["tool"]["importlinter"]["contracts"]
    excused = {line for contract in contracts for line in contract.get("ignored_imports", ())}
    assert excused
    for line in excused - {"coord.transport.* -> zmq"}:
        assert re.search(rf'^ +# .+\n +"{line}",', text, re.MULTILINE), f"no reason for {line}"
        importer, imported = line.split(" -> ")
        for found in graph.get_import_details(importer=importer, imported=imported):
            assert found["line_contents"].startswith("lazy ")
