"""How long the setup of a server waits for its first backup."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from coord.cli.servers import readiness
from coord.protocol.limits import MIB


@pytest.mark.parametrize(
    ("size_bytes", "timeout_s", "notice"),
    [
        (0, 90, ""),
        (10 * MIB, 100, ""),
        (5000 * MIB, 5090, "coord: waiting for the backup of 5,000 MiB\n"),
    ],
)
def test_the_first_backup_of_a_larger_store_gets_more_time(
    monkeypatch, capsys, size_bytes, timeout_s, notice
):
    wait = Mock()
    monkeypatch.setattr(readiness, "declare", Mock())
    monkeypatch.setattr(readiness, "wait_until_saved", wait)
    client = SimpleNamespace(status=lambda: SimpleNamespace(disk_used_bytes=size_bytes))

    readiness._wait_for_backup(SimpleNamespace(backup_place="/backups"), client, "n1")

    wait.assert_called_once_with(client, "/backups", member="n1", timeout_ms=1000 * timeout_s)
    assert capsys.readouterr().err == notice
