"""A Django project with plain tasks does not import the code of other features."""

import subprocess
import sys

import pytest

pytest.importorskip("django")
pytestmark = pytest.mark.integration

MODULES_MAX = 302
PROGRAM = """
import sys
import django
from django.conf import settings

settings.configure(
    INSTALLED_APPS=["coord.django"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    TASKS={"default": {"BACKEND": "coord.django.Backend"}},
)
django.setup()
from coord.django.backends import default
print(*sys.modules)
"""


def test_the_backend_imports_few_modules():
    """If this fails, mark the import of a feature as `lazy`; see CONTRIBUTING.md."""
    loaded = subprocess.check_output([sys.executable, "-c", PROGRAM], text=True).split()
    assert "coord.django.task_app" in loaded
    assert [name for name in loaded if name.startswith("coord.workers.schedules.")] == []
    assert sum(name.startswith("coord.") for name in loaded) <= MODULES_MAX
