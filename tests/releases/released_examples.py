"""Finds the examples of the previous release that need a test run of their own."""

import ast

from tests.releases.shop_site import PREVIOUS, ROOT


def find_changed_examples(pattern, released=PREVIOUS / "examples", current=ROOT / "examples"):
    """Return the released files and folders whose code differs from today's."""
    return [
        path
        for path in sorted(released.glob(pattern))
        if not (current / path.name).exists() or _read_code(path) != _read_code(current / path.name)
    ]


def _read_code(path):
    """Return an example's content, without its tests, comments, layout and module docstrings."""
    if path.is_dir():
        return {
            file.relative_to(path): _read_code(file)
            for file in path.rglob("*")
            if file.suffix in (".py", ".html") and not file.name.startswith("test_")
        }
    if path.suffix != ".py":
        return path.read_bytes()
    module = ast.parse(path.read_bytes())
    if ast.get_docstring(module):
        del module.body[0]
    return ast.dump(module)
