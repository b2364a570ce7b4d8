"""`coord server set-up --alerts` on a server that has no user for alerts yet."""

import pytest

import coord
from coord.client.auth import permission
from coord.recipes.blocking import Config
from coord.testing.local_cluster import free_base_port
from tests.integration.servers import Host
from tests.waiting import TIMEOUT_S, until
from tests.workers.alerts.inboxes import http_inbox

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(600),
]


def test_one_option_adds_alerts_whose_user_cannot_change_jobs(tmp_path):
    host = Host(tmp_path, {"no_proxy": "*"})
    etc = tmp_path / "etc/coord"
    try:
        host.run(f"coord server set-up --host 127.0.0.1 --port {free_base_port(1) + 11}")
        with http_inbox() as web, coord.connect(str(etc / "root.conn"), timeout=TIMEOUT_S) as root:
            root.auth.remove_user("coord-alerts")
            root.auth.remove_role("coord-alerts")
            (etc / "coord-alerts.conn").unlink()
            # The application's own user and role are neither used nor changed.
            root.auth.add_role("alerts", [permission("readwrite", "coord/", prefix=True)])
            root.auth.add_user("alerts", "the application's own", ["alerts"])
            host.run(f"coord server set-up --alerts {web.url}")
            with (etc / "alerts.env").open("a") as file:
                file.write("COORD_ALERTS_EVERY=1s\nCOORD_ALERTS_DELAY=1s\nno_proxy=*\n")
            host.run("systemctl restart coord-alerts")
            with Config(root, "config/shop/") as config:
                config.set("discount", "20%")
                config.setting("discount", int, 0)
                until(lambda: "config undo shop discount" in repr(web.messages), host.logs)
            assert b"rejected" in b"".join(
                kv.value for kv in root.get("coord/alerts/", prefix=True).kvs
            )

            # A role from before settings had a history can still read and write them.
            root.auth.add_role("shop", [permission("readwrite", "config/shop/", prefix=True)])
            root.auth.grant_role("app", "shop")
        with coord.connect(str(etc / "app.conn"), timeout=TIMEOUT_S) as client:
            Config(client, "config/shop/").set("discount", 20)
            assert client.get("config/shop/discount").kvs[0].value == b"20"
        undo = f"coord config undo shop discount --endpoints {etc}/app.conn"
        assert "grant ROLE readwrite --prefix config-history/" in host.run(undo, fails=True)
        with coord.connect(str(etc / "coord-alerts.conn"), timeout=TIMEOUT_S) as client:
            with pytest.raises(coord.Refused):
                client.put("coord/queue/mail/shut/pause")
            with pytest.raises(coord.Refused):
                client.get("config/shop/discount")
    finally:
        host.lose_power()
