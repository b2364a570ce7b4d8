"""The chart's commands create the user for alerts, and send a message about a real member.

Only the paths of the volumes and the address of the member are replaced.
"""

import base64
import subprocess
from contextlib import ExitStack

import pytest

from coord.testing.local_cluster import started_cluster, stop
from tests.house.test_chart import USERS, containers, needs_helm, only, rendered
from tests.integration.servers import Host
from tests.waiting import until
from tests.workers.alerts.inboxes import http_inbox

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600), needs_helm]


def test_the_alerts_container_logs_in_and_reports_an_approval(tmp_path):
    objects = rendered({"users": USERS, "alerts": {"secret": "receivers"}})
    by_name = {container["name"]: container for container in containers(objects)}
    secret = tmp_path / "secret"
    secret.mkdir()
    for user, password in only("Secret", objects)["data"].items():
        (secret / user).write_bytes(base64.b64decode(password))

    def relocate(text):
        text = text.replace("/tmp/", f"{tmp_path}/")
        for volume in ("/etc/coord/users", "/etc/coord/password"):
            text = text.replace(volume, str(secret))
        return text

    def start(name, **variables):
        container = by_name[name]
        own = {entry["name"]: relocate(entry["value"]) for entry in container["env"]}
        words = map(relocate, (*container["command"], *container.get("args", ())))
        process = subprocess.Popen(list(words), env=own | host.environment | variables)
        stack.callback(stop, process)
        return process

    with ExitStack() as stack:
        web = stack.enter_context(http_inbox())
        cluster = stack.enter_context(started_cluster(tmp_path, nodes=1))
        host = Host(tmp_path, {"COORD_ENDPOINTS": cluster.endpoints, "no_proxy": "*"})
        assert start("users").wait() == 0
        start("alerts", COORD_ALERTS_TO=web.url, COORD_ALERTS_EVERY="1s", COORD_ALERTS_DELAY="1s")
        login = f"--user operator --password-file {secret}/operator"
        host.run(f"coord gate set release --signal go {login}")
        until(lambda: "gate signal release go" in repr(web.messages), lambda: repr(web.messages))
        assert "is waiting for go" in host.run(f"coord acknowledge gate release {login}")
