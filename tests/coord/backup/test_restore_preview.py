"""A restore says what will run again before it changes anything."""

import pytest
from click.testing import CliRunner

from coord.backup.archive import Archive
from coord.cli.main import main
from tests.coord.backup.one_node import Cluster


@pytest.mark.parametrize(
    ("options", "is_restored", "is_held"),
    [(["--dry-run"], False, False), ([], True, True), (["--no-hold"], True, False)],
)
def test_a_restore_lists_unfinished_work_and_holds_it(tmp_path, options, is_restored, is_held):
    cluster = Cluster()
    for number, state in enumerate([b"ready", b"held/w", b"done"]):
        cluster.put(b"coord/queue/mail/%s/%021x" % (state, number))
    cluster.put(b"coord/schedule/spec/nightly")
    archive = Archive(str(tmp_path / "backup"))
    archive.set_up()
    cluster.follow(archive)
    member = ["--name=n1", f"--data-dir={tmp_path}/n1", "--initial-cluster=n1=tcp://127.0.0.1:1"]
    words = ["snapshot", "restore", archive.place, *member, *options]
    done = CliRunner().invoke(main, words)
    assert done.exit_code == 0, done.output
    assert "coord/queue/mail/ at that point: 2" in done.stderr
    assert "schedules at that point: 1" in done.stderr
    assert "already sent, will run again" in done.stderr
    assert "however late" in done.stderr  # as the default policy does
    assert (tmp_path / "n1").exists() == is_restored
    assert ("jobs are held" in done.stdout) == is_held
