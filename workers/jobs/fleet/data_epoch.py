"""The data epoch: a stretch of time in which the store has seen every job that wrote data.

The epoch is hashed into each data version, so versions of different epochs are never equal. It
consists of the cluster's ID and the creation revision of one key. These events end it:

- A restore, because the data of jobs may be newer than the backup. The cluster gets a new ID.
- `coord backup copy`, for the same reason. It deletes the key.
"""

from coord.client import ops
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.jobs.interfaces import cluster_of
from coord.workers.jobs.keys import Places


async def read_data_epoch(client: KeyStore, places: Places) -> bytes:
    """Return the current epoch, and begin one if necessary."""
    key = places.data_epoch
    while (marker := only(await client.get(key))) is None:
        await client.txn([ops.missing(key)], [ops.put(key)])
    return b"%x/%x/" % (await cluster_of(client), marker.create_revision)
