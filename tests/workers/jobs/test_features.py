"""Workers announce their features, and programs ask whether all of them do."""

import pytest

from coord.errors import Refused
from coord.testing.local import LocalCluster, in_loop
from coord.workers.jobs.features import Feature, Features, all_know, announcing
from coord.workers.jobs.keys import KeyLayout

PLACES = KeyLayout()


@in_loop
async def test_a_feature_is_refused_while_an_older_worker_lives():
    client = LocalCluster().client()
    await client.put(PLACES.workers + b"new", b"")
    await client.txn(success=announcing(PLACES, "new", 0))
    await client.put(PLACES.workers + b"old", b"")
    assert not await all_know(client, PLACES, Feature.ORDER)
    features = Features(client, PLACES)
    with pytest.raises(Refused, match="an order key needs all workers to be upgraded"):
        await features.require(Feature.ORDER, "an order key")
    await client.delete(PLACES.workers + b"old")
    await features.require(Feature.ORDER, "an order key")
