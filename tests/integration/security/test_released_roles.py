"""The roles that 0.4.0 has stored, their renewal, and protections under narrow roles."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

import coord
from coord.auth import records
from coord.cli.main import main
from coord.client.auth import permission
from coord.testing.local_cluster import started_cluster
from coord.workers import (
    App,
    Encryption,
    Job,
    JobId,
    Quota,
    QuotaExceeded,
)
from simulation.cluster.actors.users import ROOT_PASSWORD, user_ops, users_on
from tests.waiting import until

pytestmark = pytest.mark.integration

RELEASED = json.loads((Path(__file__).parents[2] / "golden/roles-0.4.json").read_text())
SHOP = """
from coord.workers import App, Encryption, Flow

app = App(codecs=[Encryption({1: b"k" * 32})])

@app.job(queue="mail")
def confirm(flow: Flow) -> str:
    return flow.wait("code", str, days=1)
"""
OWN = {
    "sender": [
        permission("readwrite", f"coord/{at}/", prefix=True) for at in ("signal", "receipt")
    ],
    "blind": [
        permission("readwrite", "coord/", range_end="coord/quota/"),
        permission("readwrite", "coord/quota0", range_end="coord0"),
    ],
}


@pytest.fixture
def endpoints(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A member with one user for each role, who has its name as password."""
    (tmp_path / "released_shop.py").write_text(SHOP)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    stored = {name: bytes.fromhex(each["stored"]) for name, each in RELEASED.items()}
    given = {name: records.roles.decode(stored[name]).granted for name in stored} | OWN
    with started_cluster(tmp_path, nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            made = [op for name in given for op in user_ops(name, name, *given[name])]
            request = users_on(0, *made)
            assert client.txn(request.compare, request.success).succeeded
        monkeypatch.setenv("COORD_ENDPOINTS", cluster.endpoints)
        yield cluster.endpoints
    sys.modules.pop("released_shop", None)


def log_in(user: str) -> dict[str, str]:
    return {"COORD_USER": user, "COORD_PASSWORD": ROOT_PASSWORD if user == "root" else user}


def run(user: str, line: str) -> Result:
    return CliRunner().invoke(main, line.split(), env=log_in(user), prog_name="coord")


def must(user: str, line: str) -> str:
    result = run(user, line)
    assert result.exit_code == 0, result.output
    return result.stdout


@contextmanager
def working(user: str, log: Path) -> Iterator["subprocess.Popen[bytes]"]:
    line = "-m coord.cli worker start -A released_shop -c1 --queues=mail"
    command, environment = [sys.executable, *line.split()], os.environ | log_in(user)
    with log.open("w") as said, subprocess.Popen(command, env=environment, stderr=said) as worker:
        try:
            yield worker
        finally:
            worker.terminate()


def test_programs_under_the_roles_of_0_4_work_and_are_protected(endpoints: str, tmp_path) -> None:
    job, log = (
        must("enqueuer-mail", "job submit confirm -A released_shop").strip(),
        tmp_path / "log",
    )
    signal = f"job signal {job} code secret"
    assert "cannot tell whether" in run("signaller-mail", signal).output, "no worker has run yet"
    with working("worker", log), coord.connect(user="viewer", password="viewer") as client:
        until(lambda: bool(client.get("coord/application/", prefix=True).kvs), log.read_text)
        assert "requires encryption; specify its" in run("signaller-mail", signal).output
        assert "cannot tell whether" in run("sender", signal).output
        start = client.get("coord/").revision
        must("sender", f"{signal} -A released_shop")
        with client.watch("coord/signal/", prefix=True, start_revision=start) as watch:
            assert b"secret" not in next(iter(watch)).events[0].kv.value
        assert "secret" in must("viewer-mail", f"job wait {job} -A released_shop")
    assert "permission denied" not in log.read_text()

    with App(user="operator", password="operator") as app:
        app.quotas.set("space", Quota(max_jobs=1))
    with App(user="enqueuer", password="enqueuer") as app:
        app.jobs.enqueue("mail", Job("f"))
        with pytest.raises(QuotaExceeded):
            app.jobs.enqueue("mail", Job("f"))
    with App(user="marketing", password="marketing") as app:
        app.schedule("push-a", "@daily", app.job(name="f")(lambda: None).call(), paused=True)

    told = run("root", "doctor").stdout
    assert "run the functions of other queues too" in told
    assert "not isolated" in told
    assert "user blind" in told
    with working("blind", log) as blind:
        assert blind.wait(60)
    assert "grant ROLE read --prefix coord/quota/" in log.read_text()


def test_role_without_quota_access_is_told_what_to_grant(endpoints: str) -> None:
    must("operator", "quota set space --max-jobs 1")
    assert "coord role grant blind read --prefix coord/quota/" in run("root", "doctor").stdout
    with (
        App(user="blind", password="blind") as app,
        pytest.raises(coord.Refused, match="grant ROLE read --prefix coord/quota/"),
    ):
        app.jobs.enqueue("other", Job("f"))


def test_data_that_required_encryption_would_reject_is_listed(endpoints: str) -> None:
    def unsealed() -> list[tuple[object, ...]]:
        rows = json.loads(must("viewer", "job codecs --unsealed -w json"))
        return [tuple(row.values()) for row in rows]

    def release(*, sealed: bool) -> list[JobId]:
        codecs = [Encryption({1: b"k" * 32}, sealed=sealed)]
        with App(user="operator", password="operator", codecs=codecs) as app:
            send = app.job(name="send", queue="mail")(lambda: None)
            app.schedule("daily", "@daily", send.call(), paused=True)
            return [send.enqueue().id, send.options(delay=3600).enqueue().id]

    earlier = release(sealed=False)
    assert unsealed() == [("queue", "mail", "send", 2), ("schedule", "daily", "send", 1)]
    release(sealed=True)
    assert unsealed() == [("queue", "mail", "send", 2)]
    for job in earlier:
        must("operator", f"job cancel {job}")
    assert unsealed() == []


def test_one_command_renews_all_roles(endpoints: str) -> None:
    def outdated() -> set[str]:
        found = json.loads(run("root", "role renew --dry-run -w json").stdout)["roles"]
        return {each["role"] for each in found if each["was"] == "outdated"}

    assert run("root", "role renew --dry-run").exit_code == 1
    assert outdated() == {"enqueuer", "enqueuer-mail", "extended", "isolated", "marketing"}
    assert "is outdated" in run("root", "doctor").stdout
    assert run("operator", "role renew").exit_code != 0
    assert "reduced: not changed" in must("root", "role renew")
    assert "marketing" in must("root", "role renew --dry-run -w table")
    assert "is outdated" not in run("root", "doctor").stdout
    assert "inventory/" in must("root", "role show extended")

    must("root", "role add web --like enqueuer --queue mail --no-isolated")
    must("root", "role grant web read --prefix config/")
    must("root", "role revoke web --prefix coord/progress/mail:")
    must("root", "role renew web")
    assert "coord/progress/" not in must("root", "role show web")
    must("root", "role renew web --like enqueuer --queue mail --isolated")
    shown = must("root", "role show web")
    assert "config/" in shown
    assert "Recipe: --like enqueuer --space coord/ --queue mail --isolated" in shown
    assert outdated() == set()
    for wrong in ("--like worker", "root", "wbe", "web --like worker --queue mail"):
        assert run("root", f"role renew {wrong}").exit_code != 0
    assert must("root", "role show web") == shown


def test_commands_refuse_unknown_names_for_a_strict_application(endpoints, tmp_path) -> None:
    (tmp_path / "released_shop.py").write_text(SHOP.replace("App(", "App(strict=True, "))
    assert "--no-known" in run("operator", "queue pause mial -A released_shop").output
    assert "mial" not in must("operator", "queue list")
    must("operator", "queue pause mial -A released_shop --no-known")
    must("operator", "queue pause other")
