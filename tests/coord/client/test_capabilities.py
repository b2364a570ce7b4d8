"""A proxy, as Celery's beat uses one, has the optional methods of the client behind it."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from coord.client.capabilities import implements
from coord.client.waiting_claim import open_claim
from coord.doctor.cluster_facts import ExaminesMembers
from coord.doctor.members import AsksMembers
from coord.protocol.waiting_claims import Sources
from coord.workers.jobs.interfaces import cluster_of, user_of


class Proxy:
    def __init__(self, **methods):
        self._client = SimpleNamespace(**methods)

    def __getattr__(self, name):
        return getattr(self._client, name)


def test_a_client_needs_all_methods_including_inherited_ones():
    assert implements(Proxy(statuses=Mock()), AsksMembers)
    assert not implements(Proxy(statuses=None), AsksMembers)
    assert not implements(Proxy(statuses=Mock()), ExaminesMembers)
    assert not implements(Proxy(status=Mock(), hash_state=Mock()), ExaminesMembers)


def test_a_proxy_can_wait_for_jobs():
    sources = Sources(b"queue/", ((b"mail/",),), b"ready/", b"shut/", b"notes/")
    carry_claims = Mock()
    open_claim(Proxy(_carry_claims=carry_claims), sources, 1, b"held/")
    carry_claims.assert_called_once()
    with pytest.raises(TypeError, match="cannot wait for jobs"):
        open_claim(Proxy(), sources, 1, b"held/")


def test_a_proxy_has_the_user_and_the_cluster_of_its_client():
    status = AsyncMock(return_value=SimpleNamespace(cluster=7))
    proxy = Proxy(whoami=AsyncMock(return_value="ann"), status=status)
    assert asyncio.run(user_of(proxy)) == "ann"
    assert asyncio.run(cluster_of(proxy)) == 7
