"""Quotas and narrow roles, against a real member."""

from pathlib import Path

import pytest

import coord
from coord.client.auth import permission
from coord.testing.local_cluster import started_cluster
from coord.workers import App, Job, Quota, QuotaExceeded, State, roles
from coord.workers.jobs.admission.quota_guard import accepted_work
from simulation.cluster.actors.users import user_ops, users_on

pytestmark = pytest.mark.integration


def test_a_role_for_some_queues_keeps_to_quotas_and_cannot_change_them(tmp_path: Path) -> None:
    with started_cluster(tmp_path, nodes=1) as cluster:
        with App(cluster.endpoints) as app, coord.connect(cluster.endpoints) as client:
            app.quotas.set("space", Quota(max_jobs=5, max_bytes=10_000))
            for queue in ("mail", "other"):
                app.quotas.set(f"queue.{queue}", Quota(max_jobs=1))
            client.put("coord/quota/usage", '{"other": [3, 300], "mail": [9, 900]}')
            web = user_ops("web", "web", *roles.enqueuer(b"coord/", ["mail", "sms"]))
            places = (f"coord/{each}/" for each in ("queue", "worker", "functions"))
            own = user_ops(
                "own", "own", *(permission("readwrite", at, prefix=True) for at in places)
            )
            request = users_on(0, *web, *own)
            assert client.txn(request.compare, request.success).succeeded
        with App(cluster.endpoints, user="web", password="web") as app:
            for queue, full in (("mail", "queue.mail"), ("sms", "space")):
                app.jobs.enqueue(queue, Job("f"))
                with pytest.raises(QuotaExceeded, match=full):
                    app.jobs.enqueue(queue, Job("f"))
            assert {each.name: each.jobs for each in app.quotas.list()} == {
                "queue.mail": 1,
                "space": 5,
            }
            with accepted_work():
                app.jobs.enqueue("mail", Job("f"))
            with pytest.raises(coord.Refused, match="permission denied"):
                app.quotas.remove("space")
        with App(cluster.endpoints, user="own", password="own") as app:
            for _ in range(2):  # a refusal is not remembered as "no quotas"
                with pytest.raises(coord.Refused, match="grant ROLE read --prefix coord/quota/"):
                    app.jobs.enqueue("mail", Job("f"))
            assert app.jobs.view("mail").counts[State.READY] == 2
            with accepted_work():
                app.jobs.enqueue("mail", Job("f"))
