"""A number that could be milliseconds is refused, and is never read as seconds."""

import asyncio
import copy
import math
from datetime import timedelta

import pytest

import coord
from coord import Misuse, ops
from coord.recipes import QueueSettings
from coord.recipes.blocking import Lock
from coord.testing import LocalCluster
from coord.testing.local_cluster import started_cluster
from coord.workers import App, Backoff, Every, Limit, Snooze, Waited
from coord.workers.flows.step_options import step_options


@pytest.mark.parametrize(
    ("make", "keyword", "field"),
    [
        (Every, "interval", "interval_ms"),
        (Snooze, "after", "after_ms"),
        (Backoff, "base", "base_ms"),
        (ops.grant, "ttl", "ttl_ms"),
        (lambda *args, **named: Waited("mail", *args, **named), "duration", "for_ms"),
        (lambda *args, **named: Limit(0, 5, *args, **named), "period", "period_ms"),
        (lambda *args, **named: QueueSettings(3, *args, **named), "done_ttl", "done_ttl_ms"),
    ],
)
def test_a_duration_by_position_needs_a_unit(make, keyword, field):
    advice = f"write {keyword}=3600 for seconds, or {keyword}=3.6 for 3600 milliseconds"
    with pytest.raises(TypeError, match=advice):
        make(3600)
    hours = make(timedelta(hours=1)), make("1h"), make(**{keyword: 3600})
    assert [getattr(each, field) for each in hours] == [3_600_000] * 3


def test_zero_needs_no_unit():
    assert Snooze(0).after_ms == Backoff(0).base_ms == 0


def test_a_record_keeps_its_field_and_can_be_copied():
    assert Every(interval_ms=3_600_000) == copy.deepcopy(Every("1h"))


def test_a_duration_cannot_be_given_twice():
    with pytest.raises(TypeError, match="multiple values"):
        ops.grant("5s", ttl=7)


def test_a_coroutine_refuses_before_it_has_an_effect():
    client = LocalCluster().client()
    with pytest.raises(TypeError, match="ttl=5 for 5000 milliseconds"):
        asyncio.run(client.grant(5000))
    assert client.cluster.applied == []


@pytest.mark.parametrize(
    "give",
    [
        lambda **options: App().job(**options),
        lambda **options: App().job(name="add")(lambda: 1).options(**options),
        lambda **options: App().batch(dict, size=2, wait=0, **options),
        lambda **options: App().on_event("job.*", **options),
        lambda **options: step_options(options),
    ],
)
def test_an_option_is_not_taken_by_the_name_of_its_field(give):
    with pytest.raises(Misuse, match="write hard_limit, which takes seconds"):
        give(hard_limit_ms=5000)
    with pytest.raises(Misuse, match="write max_attempts"):
        give(attempts_max=2)


@pytest.mark.integration
def test_blocking_calls_refuse_too(tmp_path):
    with (
        started_cluster(tmp_path, nodes=1) as cluster,
        coord.connect(cluster.endpoints) as client,
        client.session(timedelta(seconds=20)) as session,
        client.watch("key") as watch,
    ):
        lock = Lock(client, "lock")
        for call in client.grant, client.session, watch.take, lambda ms: lock.acquire(session, ms):
            with pytest.raises(TypeError, match="=5 for 5000 milliseconds"):
                call(5000)
        assert session.ttl_ms == 20_000
        assert lock.acquire(session, math.inf).token > 0
