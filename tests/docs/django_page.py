"""Runs the blocks of docs/web/django.md, with the settings that it shows."""

import sys
from pathlib import Path

import django
from django.conf import settings

import coord.django
from tests.docs.pages import ROOT
from tests.docs.snippets import Snippets


def main() -> None:
    page = Snippets(ROOT / "docs" / "web" / "django.md", Path())
    sys.modules["page"] = page.module
    page.given(INSTALLED_APPS=[])
    shown = page.run("import")
    settings.configure(INSTALLED_APPS=shown.INSTALLED_APPS, TASKS=shown.TASKS)
    django.setup()
    page.given(app=coord.django.get_app())
    page.run()
    page.close()


if __name__ == "__main__":
    main()
