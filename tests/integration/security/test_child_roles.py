"""Joins and retries by roles that cannot record or check who needs a child job."""

import msgspec
import pytest
from msgspec.structs import replace

import coord
from coord.client.auth import permission
from coord.errors import Refused
from coord.testing.local_cluster import started_cluster
from coord.workers import App, State, Unique, roles
from coord.workers.flows.records import Kind, Record, Status
from coord.workers.jobs.job import Job, JobId, encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import FlowKeys, Mark, marked
from simulation.cluster.actors.users import ROOT_PASSWORD, user_ops, users_on

pytestmark = pytest.mark.integration
WITHOUT_RESTARTS = (
    permission("readwrite", "coord/", range_end="coord/group/@restart/"),
    permission("readwrite", "coord/group/@restart0", range_end="coord/receipt/"),
    permission("readwrite", "coord/receipt0", range_end="coord0"),
)


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory):
    with started_cluster(tmp_path_factory.mktemp("roles"), nodes=1) as cluster:
        web = user_ops("web", "web", *roles.enqueuer(b"coord/", ["mail"]))
        request = users_on(0, *web, *user_ops("custom", "custom", *WITHOUT_RESTARTS))
        with coord.connect(cluster.endpoints) as client:
            assert client.txn(request.compare, request.success).succeeded
        yield cluster.endpoints


@pytest.mark.parametrize("queue", ["mail", "other"])
def test_a_join_is_recorded_or_refused(endpoints, queue):
    with (
        App(endpoints, user="web", password="web") as app,
        App(endpoints, user="root", password=ROOT_PASSWORD) as root,
    ):
        unique = Unique(key=queue, policy="keep")
        send = app.job(name="send", queue="mail", unique=unique)(lambda: None)
        (new,) = app._new_jobs([send.call()])
        child = root.jobs.enqueue(queue, replace(new.job, group="@flow.abc.0"))
        if queue == "mail":
            assert send.enqueue().id == child
        else:
            with pytest.raises(Refused, match="access to queue other"):
                send.enqueue()


def dead_job(endpoints, queue, job):
    item = "5" + "0" * 20
    with coord.connect(endpoints, user="root", password=ROOT_PASSWORD) as root:
        root.put(f"coord/queue/{queue}/dead/{item}", encode_job(job))
    return f"{queue}:{item}"


@pytest.mark.parametrize(
    "job", [Job("send", origins=("bill:5" + "0" * 20,)), marked(Job("bill"), Mark(1, 0, 1))]
)
def test_a_custom_role_without_access_to_restarts_can_retry(endpoints, job):
    dead = dead_job(endpoints, job.name, job)
    with App(endpoints, user="custom", password="custom") as app:
        app.jobs.replay(dead)
        assert app.handle(dead).status().state is State.READY


def test_a_custom_role_without_access_to_receipts_can_retry_an_undone_job(endpoints):
    dead = dead_job(endpoints, "order", marked(Job("order"), Mark(1, 0, 1)))
    undone = msgspec.msgpack.encode(Record(Kind.UNDOING, Status.DONE, 0, 0))
    with coord.connect(endpoints, user="root", password=ROOT_PASSWORD) as root:
        root.put(FlowKeys(Places(b"coord/"), JobId.parse(dead)).undoing, undone)
    with App(endpoints, user="custom", password="custom") as app:
        app.jobs.replay(dead)
        assert app.handle(dead).status().state is State.READY
