"""Each delayed task is reported by exactly one worker, and an incomplete list says so."""

import random

import pytest

from coord.celery import delayed_tasks
from coord.celery.delayed_tasks import Share, find_delayed, share_of
from coord.celery.keys import Keys
from coord.protocol.model import KeyValue
from tests.waiting import TIMEOUT_S, until

KEYS = Keys(b"celery/")
QUEUES = ("a", "a/b", "mail", "ü")


def test_each_queue_is_in_the_share_of_one_worker_that_consumes_it():
    rng = random.Random(7)
    for _ in range(300):
        workers = {
            lease: (rng.choice(("celery", "other")), rng.sample(QUEUES, rng.randint(1, 3)))
            for lease in range(1, rng.randint(2, 6))
        }
        listers = [
            KeyValue(
                key=KEYS.lister(group, queue, b"%x" % lease),
                value=b"",
                create_revision=rng.randint(1, 5),
                mod_revision=5,
                version=1,
                lease=lease,
            )
            for lease, (group, queues) in workers.items()
            for queue in queues
        ]
        for group in {group for group, _ in workers.values()}:
            members = [lease for lease in workers if workers[lease][0] == group]
            for queue in QUEUES:
                found = [each for each in members if queue in share_of(listers, KEYS, group, each)]
                consumers = {lease for lease in workers if queue in workers[lease][1]}
                if not consumers:
                    assert len(found) == 1
                else:
                    assert len(found) == bool(consumers.intersection(members))
                    assert consumers.issuperset(found)


@pytest.mark.integration
@pytest.mark.parametrize("limit", ["LISTED_MAX", "SEARCHED_MAX"])
def test_a_list_is_cut_only_if_there_are_more_tasks(shop, monkeypatch, limit):
    monkeypatch.setattr(delayed_tasks, limit, 2)
    with shop.app.connection() as connection:
        transport = connection.connection
        keys = Keys(transport.address.prefix)
        answers = []
        for _ in range(3):
            shop.price.apply_async((1, 2), countdown=3600, ignore_result=True)
            share = Share(frozenset({"celery"}))
            found = transport.cluster.run(find_delayed(transport.cluster.client, keys, share))
            answers.append((len(found.kvs), found.is_cut))
    assert answers == [(1, False), (2, False), (2, True)]


@pytest.mark.integration
def test_workers_list_the_tasks_of_their_queues_whatever_they_contain(shop, start):
    for name in ("prices", "mail"):
        options = ("-P", "solo", "-l", "INFO", "--without-mingle", "--without-gossip")
        start("worker", "-n", f"{name}@test", "-Q", name, *options, until="ready.")
    later = {"countdown": 3600, "ignore_result": True}
    send = shop.app.send_task
    send("shop.price", (1, 2), queue="prices", task_id="small", **later)
    send("shop.price", ("x" * 2_000_000, 2), queue="prices", task_id="large", **later)
    send("shop.price", (1, 2), queue="prices", task_id="pickled", serializer="pickle", **later)
    send("other.task", ("small",), queue="mail", task_id="foreign", **later)
    inspect = shop.app.control.inspect(timeout=TIMEOUT_S, limit=2)

    def listed():
        return {
            worker: sorted(entry["request"]["id"] for entry in entries)
            for worker, entries in inspect.scheduled().items()
        }

    expected = {"prices@test": ["large", "pickled", "small"], "mail@test": ["foreign"]}
    until(lambda: listed() == expected, lambda: str(listed()))
    answers = inspect.query_task("small", "pickled", "unknown")
    assert answers["mail@test"] == {}
    found = {key: (state, task["args"]) for key, (state, task) in answers["prices@test"].items()}
    assert found == {"small": ("scheduled", [1, 2]), "pickled": ("scheduled", "(1, 2)")}
