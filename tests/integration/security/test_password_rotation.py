"""A client follows its password file, whether the file or the cluster changes first."""

import pytest

import coord
from coord.auth import scram
from coord.errors import ErrorCode, Refused
from coord.testing.local_cluster import started_cluster
from coord.workers import roles
from simulation.cluster.actors.users import ITERATIONS, ROOT_PASSWORD, user_ops, users_on
from tests.waiting import until

pytestmark = pytest.mark.integration


def is_let_in(client: coord.Client) -> bool:
    try:
        client.get("coord/k")
    except Refused as error:
        if error.code is not ErrorCode.LOG_IN_FAILED:
            raise
        assert "'ci:***'" in str(error)  # noqa: PT017
        return False
    return True


def test_a_client_logs_in_again_with_the_new_password(tmp_path, monkeypatch):
    monkeypatch.setattr(scram, "ITERATIONS", ITERATIONS)
    file, user = tmp_path / "password", "ci:deploy"
    file.write_text("first\n")
    with (
        started_cluster(tmp_path, nodes=1) as cluster,
        coord.connect(cluster.endpoints, user="root", password=ROOT_PASSWORD) as root,
        coord.connect(cluster.endpoints, user=user, password_file=str(file)) as client,
    ):
        request = users_on(0, *user_ops(user, "first", *roles.viewer(b"coord/")))
        assert root.txn(request.compare, request.success).succeeded
        assert is_let_in(client)
        file.write_text("second\n")
        root.auth.set_password(user, "second")
        assert is_let_in(client)
        file.unlink()
        root.auth.set_password(user, "third")
        assert not is_let_in(client)
        file.write_text("third\n")
        until(lambda: is_let_in(client), "the file was not read again")
