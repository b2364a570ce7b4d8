"""Programs of the previous release and of this one build for each other."""

import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

import coord
from coord.recipes import BlobStore, blocking
from coord.testing.local_cluster import started_cluster
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(300)]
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
# Prints each version of a build that a job computes.
SERVER = """
import sys
import coord
from coord.recipes import BlobStore, blocking

with coord.connect(sys.argv[1], timeout=60) as client:
    build = blocking.Build(client, "coord/build/index/", blobs=BlobStore(sys.argv[2]))
    with build.follow(into=sys.argv[3], load=lambda path: path.read_text().strip()) as view:
        while built := view.change():
            print(built.version, built.loaded)
"""
BUILDER = """
from pathlib import Path
from coord.workers import App

app = App()

@app.build(blobs=".")
def index(ctx, folder):
    return Path("input")
"""


def test_an_old_server_follows_a_job_and_shares_its_target_with_a_new_one(
    previous_release, tmp_path
):
    def start(*arguments, **options):
        process = stack.enter_context(subprocess.Popen([sys.executable, *arguments], **options))
        stack.callback(process.terminate)
        return process

    def both_have(version, text):
        assert f"{version} {text}\n" in old.stdout
        assert view.change().loaded.strip() == text

    def run(line):
        assert start("-m", "coord.cli", *line.split(), **ours).wait() == 0

    (tmp_path / "builder.py").write_text(BUILDER)
    (tmp_path / "coord-values").touch()
    into = tmp_path / "into"
    with started_cluster(tmp_path, nodes=1) as cluster, ExitStack() as stack:
        ours = {"cwd": tmp_path, "env": os.environ | {"COORD_ENDPOINTS": cluster.endpoints}}
        theirs = {
            "cwd": previous_release,
            "env": os.environ | {"PYTHONPATH": str(previous_release)},
        }
        start("-m", "coord.cli", "worker", "start", "-A", "builder", "-c1", **ours)
        arguments = (cluster.endpoints, tmp_path, into)
        old = start("-uc", SERVER, *arguments, stdout=subprocess.PIPE, text=True, **theirs)
        client = stack.enter_context(coord.connect(cluster.endpoints, timeout=60))
        build = blocking.Build(client, "coord/build/index/", blobs=BlobStore(tmp_path))
        view = stack.enter_context(build.follow(into=into, load=Path.read_text))
        for version, text in enumerate(("good", "bad"), 1):
            (tmp_path / "input").write_text(text + " " * 2_000_000)
            run("job submit index -A builder")
            both_have(version, text)
        run("build rollback index --to 1")
        both_have(3, "good")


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
        build.roll_back(to=1)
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
        build.roll_back(to=3)  # to the version that the old program has kept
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
                build.roll_back(to=2)
                old_one_has("4 old")
            finally:
                old.kill()
