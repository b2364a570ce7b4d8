"""Views follow a restore of the cluster, after which version numbers are used a second time."""

import pytest

import coord
from coord.recipes import BlobStore, blocking
from tests.recipes.lone_member import LoneMember
from tests.recipes.test_build_loading import content
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(400)]


def test_a_builder_and_a_server_continue_after_a_restore(tmp_path):
    def compute(_):
        return inputs[-1] + bytes(2**20)

    def serves(version, expected):
        until(lambda: server.current and server.current.version == version, lambda: server.error)
        with guaranteed():
            assert server.current.loaded == expected
            assert content(into) == expected

    def rebuild(text):
        inputs.append(text)
        build.rebuild()

    inputs = [b"saved"]
    into = tmp_path / "index"
    with (
        LoneMember(tmp_path) as member,
        coord.connect(member.endpoints, timeout=TIMEOUT_S) as client,
    ):
        build = blocking.Build(client, "index/", blobs=BlobStore(tmp_path, create=True))
        with build.follow(compute), build.follow(into=into, load=content) as server:
            serves(1, b"saved")
            member.save()
            rebuild(b"withdrawn")
            serves(2, b"withdrawn")
            build.roll_back(to=1)
            serves(3, b"saved")

            member.restore()
            serves(1, b"saved")
            rebuild(b"new")
            serves(2, b"new")

            member.stop()
            with build.follow(into=into, load=content) as restarted:
                assert restarted.wait().loaded == b"new"
            member.start()
