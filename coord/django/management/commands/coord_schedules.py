"""`manage.py coord_schedules`: store the periodic tasks, where workers may not."""

from typing import Any

from coord.django.backend import Backend
from coord.django.management.base import BackendCommand


class Command(BackendCommand):
    """Does what `coord_worker` does first, but also while a newer release runs."""

    help = "Store the schedules of periodic tasks, and remove those deleted from the code."

    def run(self, backend: Backend, options: dict[str, Any]) -> None:
        """See BackendCommand."""
        for change in backend.app.wait(backend.app._store_declarations()):
            self.stdout.write(f"{change.name}: {change.action}")
