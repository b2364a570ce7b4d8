"""Every public name, method, parameter, command and option of a release still exists."""

import subprocess
import sys

import pytest

from tests.releases import interface
from tests.releases.released_examples import release_number

RELEASES = interface.ROOT / "tests/golden/releases"


def losses(files, folder):
    # In its own process, because importing an old path adds old names to the new modules.
    command = [sys.executable, interface.__file__, "check", *map(str, files)]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.integration
def test_nothing_public_of_any_release_is_lost(tmp_path):
    files = sorted(RELEASES.glob("*/interface.txt"), key=lambda file: release_number(file.parent))
    assert len(files) >= 3
    assert losses(files, tmp_path) == []


@pytest.mark.parametrize(
    ("released", "now", "fits"),
    [
        ("a, b=", lambda a, b=0, c=0, *, d=0: 0, True),
        ("a, /", lambda renamed: 0, True),
        ("*, a", lambda **options: 0, True),
        ("a", lambda renamed, **options: 0, False),
        ("a, b=", lambda a, inserted=0, b=0: 0, False),
        ("a, b=", lambda a, *, b=0: 0, False),
        ("a, b=", lambda a, b: 0, False),
        ("a", lambda a, /: 0, False),
        ("", lambda *, required: 0, False),
        ("*, a=", lambda: 0, False),
        ("*rest", lambda: 0, False),
        ("**options", lambda: 0, False),
    ],
)
def test_a_changed_signature_must_take_every_released_call(released, now, fits):
    assert (interface.broken_call(released, now) == "") is fits


@pytest.mark.parametrize(
    "line",
    [
        "coord.gone:Name",
        "coord:Client.gone(self)",
        "coord:Client.gone",
        "coord gone",
        "coord put --gone",
        "route GET /",
    ],
)
def test_each_kind_of_loss_is_found(line):
    assert interface.loss(line)
