"""An editor publishes, edits and copies pages in Wagtail's admin; stores what searches find."""

import json
from pathlib import Path

import django

from coord.testing.local_cluster import wait_for

PAGES = 5


def edit() -> None:
    from django.contrib.auth.models import User
    from django.test import Client
    from wagtail.models import Page

    client, home = Client(), Page.objects.get(depth=2).pk
    client.force_login(User.objects.create_superuser("ann"))

    def post(path, **form):
        answer = client.post(f"/admin/pages/{path}/", {"action-publish": "1", **form})
        assert answer.status_code == 302, answer

    for slug in (f"page-{number}" for number in range(PAGES)):
        post(f"add/home/homepage/{home}", title=f"Apple {slug}", slug=slug)
    for page in Page.objects.filter(depth=3)[:3]:
        post(f"{page.pk}/edit", title=f"Banana {page.slug}", slug=page.slug)
    for page in Page.objects.filter(depth=3)[:2]:
        names = {"new_title": f"Cherry {page.slug}", "new_slug": f"copy-{page.slug}"}
        post(f"{page.pk}/copy", **names, new_parent_page=home, publish_copies="on")


def wait_for_tasks() -> dict[str, int]:
    from coord.django import get_app
    from coord.django.models import OutboxRow

    def counts():
        return {state.label: n for state, n in get_app().jobs.counts("default").items() if n}

    wait_for(
        lambda: not OutboxRow.objects.exists() and counts().keys() <= {"done", "dead"}, 200, str
    )
    return counts()


def main() -> None:
    django.setup()
    from django.conf import settings
    from wagtail.models import Page

    edit()
    jobs = wait_for_tasks() if "coord" in settings.TASKS["default"]["BACKEND"] else {}
    found = {
        word: sorted(page.slug for page in Page.objects.live().search(word))
        for word in ("apple", "banana", "cherry")
    }
    Path("found").write_text(json.dumps([found, jobs]))


if __name__ == "__main__":
    main()
