"""Who may write and read the declaration of a recipe, on a real member with users."""

from collections.abc import Iterator

import pytest
from click.testing import CliRunner

import coord
from coord.cli.main import main
from coord.cli.security.alerts_role import alerts_permissions
from coord.client.auth import permission
from coord.errors import Refused
from coord.recipes import Instance, blocking
from coord.testing.local_cluster import started_cluster
from simulation.cluster.actors.users import ROOT_PASSWORD, user_ops, users_on
from tests.waiting import until

pytestmark = pytest.mark.integration

USERS = {
    "search": [permission("readwrite", "config/search/", prefix=True)],
    "reader": [permission("read", "config/shop/", prefix=True)],
    "alerts": alerts_permissions(b"coord/"),
}


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with started_cluster(tmp_path_factory.mktemp("cluster"), nodes=1) as cluster:
        users = [op for name, granted in USERS.items() for op in user_ops(name, name, *granted)]
        with coord.connect(cluster.endpoints) as client:
            request = users_on(0, *users)
            assert client.txn(request.compare, request.success).succeeded
        yield cluster.endpoints


def run(endpoints: str, user: str, *arguments: str) -> str:
    password = ROOT_PASSWORD if user == "root" else user
    environment = {"COORD_ENDPOINTS": endpoints, "COORD_USER": user, "COORD_PASSWORD": password}
    return CliRunner().invoke(main, arguments, env=environment).output


def test_the_permissions_of_a_recipe_are_those_of_its_declaration(endpoints: str) -> None:
    folder = "coord.recipes/config/search/"
    with coord.connect(endpoints, user="search", password="search") as client:
        config = blocking.Config(client, "config/search/")
        config.setting("rate", int, 1)
        with config:
            until(lambda: client.get(folder, prefix=True).count == 3)
            assert "--force" in run(endpoints, "search", "config", "set", "search", "rate", "x")
            run(endpoints, "search", "config", "set", "search", "rtae", "5")
            report = run(endpoints, "root", "doctor")
            assert "misspelling of rate" in report
            assert "coord role grant alerts read --prefix config/search/" in report
            assert "config/search/" not in run(endpoints, "alerts", "doctor")
            run(endpoints, "root", "role", "grant", "alerts", "read", "--prefix", "config/search/")
            assert "misspelling of rate" in run(endpoints, "alerts", "doctor")
    with coord.connect(endpoints, user="reader", password="reader") as other:
        for request in (other.get, other.put):
            with pytest.raises(Refused):
                request(folder + "\0config")


def test_a_program_that_may_only_read_works_without_a_declaration(endpoints: str, caplog) -> None:
    run(endpoints, "root", "config", "set", "shop", "rate", "5")
    with coord.connect(endpoints, user="reader", password="reader") as client:
        config = blocking.Config(client, "config/shop/")
        rate = config.setting("rate", int, 1)
        with config:
            assert run(endpoints, "root", "config", "set", "shop", "rate", "6") == "OK\n"
            until(lambda: rate.value == 6)
            assert config.error is None
        assert client.get("coord.recipes/config/shop/", prefix=True).count == 0
    assert not caplog.messages


def test_closing_the_client_before_the_block_is_a_normal_end(endpoints: str) -> None:
    folder = "coord.recipes/services/search/"
    with coord.connect(endpoints, user="root", password=ROOT_PASSWORD) as client:
        blocking.Registry(client).register("search", Instance("10.0.0.7:80")).__enter__()
        until(lambda: client.get(folder, prefix=True).count == 3)
    assert "no usable instance" not in run(endpoints, "root", "doctor")
