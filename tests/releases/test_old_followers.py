"""The previous release knows no folders as results of a build, and must not take one for a file."""

import os
import subprocess
import sys

import pytest

import coord
from coord.recipes import BlobStore, blocking
from coord.testing.local_cluster import started_cluster

pytestmark = [pytest.mark.integration, pytest.mark.long]
FOLLOWER = """
import sys
import coord
from coord.recipes import BlobStore, Undecodable, blocking

endpoints, blobs, into = sys.argv[1:]
with coord.connect(endpoints) as client, client.session() as session:
    build = blocking.Build(client, "b/", blobs=BlobStore(blobs))
    for receive in (
        build.result,
        lambda: build.wait(into=into),
        lambda: build.take_part(session, lambda _: "old", into=into),
    ):
        try:
            receive()
            print("received")
        except Undecodable:
            print("refused")
"""


@pytest.fixture
def endpoints(tmp_path):
    with started_cluster(tmp_path, nodes=1) as cluster:
        yield cluster.endpoints


@pytest.mark.parametrize("size", [10, 2_000_000])
def test_an_old_follower_refuses_a_folder_and_receives_the_next_file(
    size, endpoints, previous_release, tmp_path
):
    blobs, folder, into = tmp_path / "blobs", tmp_path / "index", tmp_path / "into"
    folder.mkdir()
    blobs.mkdir()
    (blobs / "coord-values").touch()
    (folder / "file").write_bytes(bytes(size))
    into.write_bytes(b"kept")

    def follow(result):
        build.take_part(None, lambda _: result, after=build.revision())
        return subprocess.check_output(
            [sys.executable, "-c", FOLLOWER, endpoints, blobs, into],
            cwd=previous_release,
            env=os.environ | {"PYTHONPATH": str(previous_release)},
            text=True,
        ).split()

    with coord.connect(endpoints) as client:
        build = blocking.Build(client, "b/", blobs=BlobStore(blobs))
        assert (follow(folder), into.read_bytes()) == (["refused"] * 3, b"kept")
        assert (follow(folder / "file"), into.read_bytes()) == (["received"] * 3, bytes(size))
