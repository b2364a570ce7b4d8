"""Requests where etcd and a gateway once differed, as the cluster is asked them now."""

from coord.gateway.rpc.txn import range_of
from tests.coord.gateway.api import etcdserverpb


def test_a_lower_bound_below_zero_still_counts_as_one() -> None:
    # etcd sorts before it cuts off wherever a bound is given, even one that leaves nothing out.
    asked = range_of(etcdserverpb.RangeRequest(key=b"a", limit=2, min_mod_revision=-1))
    assert (asked.min_mod_revision, asked.min_create_revision) == (1, 0)


def test_an_upper_bound_below_zero_leaves_nothing() -> None:
    asked = range_of(etcdserverpb.RangeRequest(key=b"a", max_create_revision=-1))
    assert asked.min_mod_revision == 2**63 - 1
