"""Programs of the previous release and of this one build for each other."""

import os
import subprocess
import sys

import pytest

import coord
from coord.recipes import BlobStore, blocking
from coord.testing.local_cluster import started_cluster
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.long, pytest.mark.timeout(300)]
# Receives the newest version, and builds the next.
PARTICIPANT = """
import sys
import coord
from coord.recipes import BlobStore, blocking

endpoints, blobs, into = sys.argv[1:]
with coord.connect(endpoints, timeout=60) as client:
    build = blocking.Build(client, "b/", blobs=BlobStore(blobs))
    build.take_part(None, lambda _: bytes(2_000_000), after=build.wait(into=into).revision)
"""
# Prints each version. It builds the second, and fails after that.
FOLLOWER = """
import sys
import coord
from coord.recipes import blocking

results = ["old"]
with coord.connect(sys.argv[1], timeout=60) as client:
    with blocking.Build(client, "b/").follow(lambda _: results.pop()) as view:
        while built := view.change():
            print(built.version, built.value.decode())
"""


def test_an_old_program_receives_a_rolled_back_folder_and_builds_on(previous_release, tmp_path):
    blobs, folder, into = tmp_path / "blobs", tmp_path / "index", tmp_path / "into"
    folder.mkdir()
    blobs.mkdir()
    with (
        started_cluster(tmp_path, nodes=1) as cluster,
        coord.connect(cluster.endpoints, timeout=60) as client,
    ):
        build = blocking.Build(client, "b/", blobs=BlobStore(blobs, create=True))
        for content in (b"1", b"2"):
            (folder / "file").write_bytes(content * 2_000_000)
            build.take_part(None, lambda _: folder, after=build.revision())
        build.roll_back()
        with build.follow() as view:
            subprocess.run(
                [sys.executable, "-c", PARTICIPANT, cluster.endpoints, blobs, into],
                cwd=previous_release,
                env=os.environ | {"PYTHONPATH": str(previous_release)},
                check=True,
            )
            until(lambda: view.wait().version == 4, lambda: str(view.error))
            assert view.wait().value == bytes(2_000_000)
        assert (into / "file").read_bytes() == b"1" * 2_000_000
        build.roll_back()  # to the version that the old program has kept
        build.wait(into=tmp_path / "again")
        assert (tmp_path / "again/file").read_bytes() == b"1" * 2_000_000


def test_old_and_new_views_take_over_from_each_other(previous_release, tmp_path):
    def compute(_):
        if is_failing:
            raise LookupError("no catalogue")
        return "new"

    def old_one_has(value: str) -> None:
        assert old.stdout is not None
        assert value in (line.strip() for line in old.stdout)

    is_failing = False
    with (
        started_cluster(tmp_path, nodes=1) as cluster,
        coord.connect(cluster.endpoints, timeout=60) as client,
        (build := blocking.Build(client, "b/")).follow(compute) as view,
    ):
        view.wait()
        is_failing = True
        build.rebuild()
        view.until(lambda: "no catalogue" in str(view.error))
        with subprocess.Popen(
            [sys.executable, "-u", "-c", FOLLOWER, cluster.endpoints],
            cwd=previous_release,
            env=os.environ | {"PYTHONPATH": str(previous_release)},
            stdout=subprocess.PIPE,
            text=True,
        ) as old:
            try:
                old_one_has("2 old")
                until(lambda: (view.error, view.wait().value) == (None, b"old"))
                is_failing = False
                build.rebuild()
                old_one_has("3 new")
                build.roll_back()
                old_one_has("4 old")
            finally:
                old.kill()
