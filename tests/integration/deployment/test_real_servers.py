"""The pages "Your first server" and "Life in production", typed on one server with systemd."""

import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import pytest

from coord.certificates.issuer import issue_server, make_authority
from coord.testing.local_cluster import wait_for
from tests.integration.guide_reader import (
    AS_ROOT,
    BACKUP,
    FIRST_SERVER,
    SET_UP,
    ask_console,
    begins_long_job,
    deploys_releases,
    findings,
    now,
    python,
    refuses_strangers,
    result,
    tea,
    wait_until_saved,
)
from tests.integration.real_machines import (
    HOME,
    PROGRAMS,
)
from tests.violations import guaranteed
from tests.waiting import until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(2400),
]


def test_one_server_is_set_up_deployed_to_restored_and_moved(reader):
    types, (laptop, server, said) = reader.types, reader.first_server()
    assert "retention 7d" in types(server, f"coord backup status {BACKUP}")
    assert findings(server) == []
    status, shown = ask_console(server, "10.0.0.1")
    assert (status, shown in said) == ("401", True)
    assert types(server, "coord server connection console --only-password")
    types(server, "coord role grant programs readwrite --prefix inventory/")
    refuses_strangers(laptop, 1)
    server.run("systemctl start coord-backup-verify coord-cert-renew")
    deploys_releases(reader, laptop, server)

    # "Life in production"
    types(server, "coord job check -A shop")
    types(server, "coord apply -A shop")
    types(server, "coord diff -A shop")
    laptop.run("cd /srv/app; coord job wait $(coord job submit send to=ann -A shop)", fails=True)
    assert "bad address" in types(server, "coord errors")

    laptop.run("coord put inventory/tea 1")
    before = now(laptop)
    wait_until_saved(laptop, "mistake", server)
    reader.restores(server, before)
    assert tea(laptop) == "1"

    # The machine comes back at another address, and with the guide's other application.
    server.run("sed -i s/shop/sales/ /etc/coord/worker-app.toml")
    server.shut_down()
    reader.lab.give_address(server, 5)
    server.boot()
    types(server, "coord server set-up --host 10.0.0.5 --host coord.example.org")
    server.run("echo 10.0.0.5 coord.example.org >>/etc/hosts")
    assert ask_console(server, "coord.example.org")[0] == "401"
    today = datetime.fromisoformat(now(server))
    company = make_authority(today, 9)
    own = issue_server(company, "page", ["coord.example.org"], today, 9)
    for name, pem in (
        ("ca.crt", company.certificate),
        ("company.crt", own.certificate),
        ("company.key", own.key),
    ):
        server.file(f"{HOME}/{name}").write_bytes(pem)
    for kind in ("crt", "key"):
        types(server, f"cp company.{kind} /etc/coord/tls/console.{kind}")
    types(server, "systemctl restart coord-console")
    assert ask_console(server, "coord.example.org", "ca.crt")[0] == "401"
    laptop.run("sed -i 1s/10.0.0.1/10.0.0.5/ app.conn")  # password and authority have stayed
    assert "10.0.0.1" not in laptop.run("coord member list")
    wait_until_saved(laptop, "2", server)
    night = """cd /srv/app
        for shop in north south; do
            coord job wait "$(coord job submit upload day=2026-03-02 shop=$shop sales=5 -A sales)"
        done
        RUN=$(coord schedule run nightly --due 2026-03-02)
        for _ in $(seq 60); do coord pipeline signal "$RUN" release --by ann && break; sleep 1; done
        coord pipeline wait "$RUN"
    """
    laptop.run(night)
    report = server.file("/var/lib/coord-worker/report-2026-03-02.txt")
    assert report.read_text() == "2026-03-02: 10 sold in 2 shops\n"


@pytest.mark.campaign
def test_the_backup_is_complete_after_a_poweroff(reader):
    server = reader.machine(1)
    reader.types(server, SET_UP, (" --from laptop.snap --no-hold", ""))
    reader.types(server, AS_ROOT)
    # With this interval, only the save at the shutdown can contain what follows.
    unit = "/etc/systemd/system/coord-backup-follow.service"
    server.run(f"sed -i '/^ExecStart=/s/$/ --interval 1h/' {unit}; systemctl daemon-reload")
    server.run("systemctl restart coord-backup-follow")
    log = "journalctl -u coord-backup-follow"
    until(lambda: "backup continues" in server.run(log), server.logs)
    long_job = begins_long_job(server, server)
    python(server, "for _ in range(20): release.options(delay=86400).enqueue()")
    server.run("systemctl disable coord-backup-follow coord-worker@app")  # for the next boot
    with ThreadPoolExecutor() as pool:
        poweroff = pool.submit(server.shut_down)
        state = "systemctl is-active coord-worker@app coord-passwords coord-backup-follow"
        # A service that nothing waits for has stopped, and the backup still waits for the worker.
        stopping = "deactivating\n(inactive|failed)\nactive\n"
        until(lambda: re.fullmatch(stopping, server.call(state).stdout), server.logs)
        server.file("/var/lib/coord-worker/finish").touch()
        poweroff.result()
    server.boot()
    server.run(f"coord member restore {BACKUP} --wait 300")
    with guaranteed():
        assert python(server, "print(len(app.jobs.list('default', 'later').jobs))") == "20"
        assert result(server, long_job) == "1"  # no worker runs, so this is the stored result


@pytest.mark.campaign
def test_a_backup_in_a_bucket(reader):
    server, storage = reader.machine(1), reader.machine(50)
    set_up = "coord server set-up --host 10.0.0.1 -A shop --backup s3://shop/coord"
    assert "the extra `s3`" in server.run(set_up, fails=True)
    assert not server.file("/etc/coord").exists()
    assert "`'.[console,s3]'`" in FIRST_SERVER
    server.run("cd /src; /opt/coord/bin/pip install '.[console,s3]'; mkdir /etc/coord")
    bucket = {
        "AWS_ACCESS_KEY_ID": "shop",
        "AWS_SECRET_ACCESS_KEY": "of-the-bucket",
        "AWS_ENDPOINT_URL": "http://10.0.0.50:8333",
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    variables = "".join(f"{name}={value}\n" for name, value in bucket.items())
    server.file("/etc/coord/backup.env").write_text(variables.replace("of-the-bucket", "mistyped"))
    server.variables |= bucket

    shutil.copy(shutil.which("weed") or PROGRAMS / "bin/weed", reader.lab.shared)
    keys = " ".join(f"-E {each}" for each in variables.split()[:2])
    weed = "/lab/weed server -s3 -ip=10.0.0.50 -dir=/srv -master.telemetry=false"
    storage.run(f"systemd-run {keys} {weed} -master.volumeSizeLimitMB=64 -volume.max=50")
    make = "/opt/coord/bin/python -c \"import s3fs; s3fs.S3FileSystem().mkdir('shop')\""
    wait_for(lambda: server.call(make).returncode == 0, 300, lambda: storage.run("journalctl"))

    assert "coord-backup-follow does not work" in server.run(set_up, fails=True)
    assert server.file("/etc/coord/backup.env").stat().st_mode & 0o777 == 0o600
    server.run("sed -i s/mistyped/of-the-bucket/ /etc/coord/backup.env")
    server.run(set_up)
    reader.types(server, AS_ROOT)
    wait_until_saved(server, "1", server, at="s3://shop/coord")
    server.run("systemctl start coord-backup-verify")
    assert findings(server) == []
    wait_until_saved(server, "2", server, at="s3://shop/coord")
    server.shut_down()
    reader.lab.give_address(server, None)
    new = reader.lab.machine(1, server.layers)  # saves a second installation
    new.run("systemctl stop 'coord*'; rm -r /etc/coord /etc/systemd/system/coord* /var/lib/coord/*")
    new.variables |= bucket
    new.run("coord server set-up --host 10.0.0.1 -A shop --from s3://shop/coord --no-hold")
    reader.types(new, AS_ROOT)
    assert tea(new) == "2"
