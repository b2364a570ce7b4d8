"""A viewer of one queue can find out why a job of that queue waits."""

import pytest
from click.testing import CliRunner

import coord
from coord.auth.records import RoleRecipe
from coord.cli.main import main
from coord.cli.security.ready_made_roles import add_ready_made
from coord.client.passwords import generate_password
from coord.testing.local_cluster import started_cluster

pytestmark = pytest.mark.integration


def test_it_is_told_why_a_job_with_a_unique_key_is_delayed(tmp_path, monkeypatch):
    password = generate_password()
    with started_cluster(tmp_path, nodes=1) as cluster:
        monkeypatch.setenv("COORD_ENDPOINTS", cluster.endpoints)
        submit = ["job", "submit", "send", "--queue", "mail", "--unique", "a", "--delay", "3600"]
        submitted = CliRunner().invoke(main, submit)
        assert submitted.exit_code == 0, submitted.output
        with coord.connect() as client:
            add_ready_made(client, "support", RoleRecipe("viewer", b"coord/", queues=("mail",)))
            for name in ("root", "support"):
                client.auth.add_user(name, password, [name])
        with coord.connect(user="root", password=password) as client:
            client.auth.enable()
        monkeypatch.setenv("COORD_USER", "support")
        monkeypatch.setenv("COORD_PASSWORD", password)
        shown = CliRunner().invoke(main, ["job", "show", submitted.stdout.strip()])
    assert shown.exit_code == 0, shown.output
    assert "waits for" in shown.output
