"""The app, which is a package without an `__init__`, like all folders of tests."""

from pathlib import Path

from django.apps import AppConfig


class Shop(AppConfig):
    name = "shop"
    path = str(Path(__file__).parent)
