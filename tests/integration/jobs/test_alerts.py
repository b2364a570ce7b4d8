"""Real processes: each incident causes one message by HTTP and SMTP, and one more when it ends."""

import re
import shlex
import subprocess
from contextlib import ExitStack
from pathlib import Path

import msgspec
import pytest

import coord
from coord.certificates.certificate import read_certificate
from coord.testing.local_cluster import started_cluster, stop, wait_for
from coord.version import VERSION
from coord.workers.jobs.keys import Places
from coord.workers.worker_registry import WorkerEntry
from tests.integration.servers import Host
from tests.waiting import until
from tests.workers.alerts.inboxes import http_inbox, smtp_inbox
from tests.workers.console.served import serving

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(1200),
]
SHOP = """
import os, time
from coord.workers import App
app = App()

@app.job(queue="mail", max_attempts=1)
async def send(card: str) -> None:
    if not os.path.exists("fixed"):
        raise ValueError(card)

@app.job(queue="video")
def convert() -> None: ...

@app.job(queue="reports")
def report() -> None:
    while not os.path.exists("fixed"):
        time.sleep(0.2)
"""
BREAK = """
from shop import *
for job in app.enqueue_many(send.call("card-4242") for _ in range(50)):
    job.wait(timeout=120)
convert.enqueue()
report.enqueue()
"""
SUBJECTS = ("queue mail", "queue video", "schedule morning", "gate release")


@pytest.mark.parametrize(
    "timing",
    [
        pytest.param("--every 1s --delay 2s --timeout 3", id="fast"),
        pytest.param("", id="default", marks=pytest.mark.campaign),
    ],
)
def test_each_incident_causes_one_message_and_one_more_when_it_ends(tmp_path, timing):
    with ExitStack() as stack:
        web = stack.enter_context(http_inbox())
        mail = stack.enter_context(smtp_inbox())
        cluster = stack.enter_context(started_cluster(tmp_path, nodes=1))
        host = Host(tmp_path, {"COORD_ENDPOINTS": cluster.endpoints, "no_proxy": "*"})
        (tmp_path / "srv/app/shop.py").write_text(SHOP)

        def start(name, line):
            with (tmp_path / f"{name}.log").open("ab") as log:
                process = subprocess.Popen(
                    shlex.split(line), cwd=tmp_path, env=host.environment, stdout=log, stderr=log
                )
            stack.callback(stop, process)
            return process

        def statuses(subject):
            items = (item for message in web.messages for item in message["alerts"])
            return [item["status"] for item in items if item["about"] == subject]

        def expect(subjects, *expected):
            def has_arrived(subject):
                lines = (f", {subject}: ", f"- {subject} (was")
                mails = sum(any(line in text for line in lines) for text in mail.messages)
                return statuses(subject) == list(expected) and mails == len(expected)

            wait_for(lambda: all(map(has_arrived, subjects)), 180, lambda: repr(mail.messages))

        command = f"coord alerts --to {web.url} --to {mail.url} {timing}"
        copies = [start("alerts", command) for _ in range(2)]
        start("worker", "coord worker start -A shop -Q mail,reports -c 1")
        host.python(BREAK)
        host.run("coord gate set release --signal go")
        schedule = "coord schedule set morning --every 3s --job report --queue reports"
        host.run(f"{schedule} --start-by 1s")
        expect(SUBJECTS, "new")

        stop(copies[0])
        host.run(f"{schedule} --start-by 1h")  # a busy machine must not miss later deadlines
        (tmp_path / "fixed").touch()
        start("video", "coord worker start -A shop -Q video -c 1")
        host.run("coord queue replay mail --all --yes")
        host.run("coord gate signal release go")
        expect(SUBJECTS, "new", "resolved")

        host.run("coord schedule remove morning")
        stop(cluster.process)
        expect(["store"], "new")
        with started_cluster(tmp_path, nodes=1, base_port=cluster.base_port):
            expect(["store"], "new", "resolved")
            expect(SUBJECTS, "new", "resolved")
            stack.close()
    assert "card-4242" not in repr((web.messages, mail.messages))
    assert "hunter2" not in (tmp_path / "alerts.log").read_text()


def test_a_failed_import_and_the_consoles_certificate_are_reported_until_they_are_fixed(tmp_path):
    with started_cluster(tmp_path, nodes=1) as cluster, coord.connect(cluster.endpoints) as client:
        host = Host(tmp_path, {"COORD_ENDPOINTS": cluster.endpoints})
        (tmp_path / "srv/app/shop.py").write_text("import left_pad")
        host.run("coord worker start -A shop -c 1", fails=True)
        host.run("coord cert init")
        host.run("coord cert issue console --days 5")
        files = tmp_path / "coord-certs/console"
        options = [f"--cert-file={files}.crt", f"--key-file={files}.key"]
        with serving(cluster.endpoints, tmp_path, options=options):
            until(lambda: bool(client.status().page_certificates), cluster.log)
        report = host.run("sh -c 'coord doctor --with-values >&2'", fails=True)
        assert "application shop: cannot be imported" in report
        assert "left_pad" in report

        host.run(re.search(r"`(coord cert renew .*)`", report)[1])
        certificate = read_certificate(files.with_suffix(".crt").read_bytes())
        assert (certificate.ends - certificate.begins).days == 365
        (tmp_path / "srv/app/shop.py").write_text(SHOP)
        host.run("coord worker start -A shop -c 1 --until-empty")
        assert not client.get("coord/import-failure/", prefix=True).kvs


def test_a_service_reports_a_failed_import_in_the_space_of_its_last_start(tmp_path):
    with started_cluster(tmp_path, nodes=1) as cluster, coord.connect(cluster.endpoints) as client:
        variables = {"COORD_ENDPOINTS": cluster.endpoints, "STATE_DIRECTORY": str(tmp_path)}
        host = Host(tmp_path, variables)
        module = tmp_path / "srv/app/shop.py"
        command = "coord worker start -A shop -c 1 --until-empty"
        module.write_text("from coord.workers import App\napp = App(space='shop/')")
        host.run(command)
        module.write_text("import left_pad")
        host.run(command, fails=True)
        assert client.get("shop/import-failure/", prefix=True).kvs
        assert not client.get("coord/", prefix=True).kvs
    (file,) = tmp_path.glob(".coord-space-*")
    golden = Path(__file__).parents[2] / "golden/worker-space-1.txt"
    assert [file.name, file.read_text()] == golden.read_text().splitlines()


def test_a_failed_import_is_not_reported_in_the_space_of_another_application(tmp_path):
    with started_cluster(tmp_path, nodes=1) as cluster, coord.connect(cluster.endpoints) as client:
        host = Host(tmp_path, {"COORD_ENDPOINTS": cluster.endpoints})
        (tmp_path / "srv/app/shop.py").write_text(SHOP)
        host.python("import shop; shop.convert.enqueue()")
        host.run("coord worker start -A shop -Q video -c 1 --until-empty")
        entry = WorkerEntry("w", "box", 1, VERSION, ("mail",), 1)
        client.put(Places().workers + b"w", msgspec.json.encode(entry))
        for module in ("billing", "shop"):
            (tmp_path / f"srv/app/{module}.py").write_text("import left_pad")
            host.run(f"coord worker start -A {module} -Q {module} -c 1", fails=True)
        (kv,) = client.get("coord/import-failure/", prefix=True).kvs
        assert msgspec.json.decode(kv.value)["app"] == "shop"
