"""Tests never use the embedded store of the person who runs them."""

import os

from coord.client.config.settings import embedded_home


def test_the_default_folder_is_temporary() -> None:
    assert embedded_home(os.environ).parent.name.startswith("coord-tests-")
