"""The entry of coord in INSTALLED_APPS, which brings its commands and its page in the admin."""

from django.apps import AppConfig


class CoordConfig(AppConfig):  # type: ignore[misc]
    """Its one table is the outbox."""

    name = "coord.django"
    label = "coord"
    verbose_name = "Jobs"
