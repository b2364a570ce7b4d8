"""An application is identified by its own file, wherever Python is installed."""

import sys

import pytest

from coord.workers.app.project import find_calling_file


@pytest.mark.parametrize(
    ("prefix", "file", "is_application"),
    [
        ("/usr", "/usr/src/app/shop.py", True),
        ("/usr/local", "/usr/local/app/shop.py", True),
        ("/srv/shop", "/srv/shop/shop.py", True),  # after `python -m venv .`
        ("/usr", "/usr/lib/python3.11/runpy.py", False),
        ("/usr", "/usr/lib64/python3.11/runpy.py", False),
        ("/usr", "/usr/local/lib/python3.11/dist-packages/django/apps/registry.py", False),
        ("/srv/shop", "/srv/shop/bin/gunicorn", False),
    ],
)
def test_only_the_folders_of_python_itself_are_skipped(monkeypatch, prefix, file, is_application):
    monkeypatch.setattr(sys, "prefix", prefix)
    monkeypatch.setattr(sys, "base_prefix", prefix)
    monkeypatch.setitem(globals(), "__file__", file)
    assert (find_calling_file() == file) == is_application
