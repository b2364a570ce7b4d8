"""Random requests are answered by a gateway as by etcd."""

import random
import shutil
import subprocess

import pytest

from coord.cli.backups.snapshot_file import read_pieces
from coord.errors import Misuse
from coord.testing.local_cluster import started_cluster
from tests.coord.gateway.api import Api
from tests.coord.gateway.beside_etcd import differences
from tests.coord.gateway.servers import running_gateway
from tests.waiting import until

pytestmark = pytest.mark.integration


@pytest.mark.campaign
def test_random_requests_are_answered_as_by_etcd(fresh_etcd: str, fresh_gateway: str) -> None:
    seed = random.SystemRandom().randrange(1 << 32)
    with Api(fresh_etcd) as etcd, Api(fresh_gateway) as coord:
        found = next(differences(etcd, coord, seed, 2000), None)
    assert found is None, f"seed {seed}\n{found}"


@pytest.mark.skipif(not shutil.which("etcdctl"), reason="needs etcdctl")
def test_make_mirror_copies_an_etcd_whose_snapshot_is_refused(fresh_etcd, fresh_gateway, tmp_path):
    def etcdctl(address, *words):
        return subprocess.check_output(["etcdctl", "--endpoints", address, *words], text=True)

    def is_copied(key):
        return etcdctl(fresh_gateway, "get", key) == f"{key}\nvalue\n"

    etcdctl(fresh_etcd, "put", "before", "value")
    etcdctl(fresh_etcd, "snapshot", "save", tmp_path / "etcd.db")
    with pytest.raises(Misuse, match="make-mirror"):
        next(read_pieces(tmp_path / "etcd.db"))
    mirror = ["etcdctl", "--endpoints", fresh_etcd, "make-mirror", fresh_gateway]
    with subprocess.Popen(mirror) as copying:
        try:
            until(lambda: is_copied("before"), "the keys were not copied")
            etcdctl(fresh_etcd, "put", "meanwhile", "value")
            until(lambda: is_copied("meanwhile"), "the change was not copied")
        finally:
            copying.kill()


def test_a_gateway_of_three_members_is_never_behind_its_own_writes(fresh_etcd, tmp_path):
    with (
        started_cluster(tmp_path, nodes=3) as cluster,
        running_gateway(cluster, tmp_path) as gateway,
        Api(fresh_etcd) as etcd,
        Api(gateway) as coord,
    ):
        assert [str(each) for each in differences(etcd, coord, 1, 1500)] == []
