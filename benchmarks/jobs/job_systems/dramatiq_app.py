"""Dramatiq's side of the comparison: the module its workers load."""

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

from benchmarks.jobs.job_systems import small_jobs
from benchmarks.jobs.job_systems.redis_broker import URL

broker = RedisBroker(url=URL)
# The first result waits for the workers to start, which can exceed the default timeout of redis-py.
broker.add_middleware(Results(backend=RedisBackend(url=f"{URL}?socket_timeout=60")))
dramatiq.set_broker(broker)

noop = dramatiq.actor(store_results=True, actor_name="noop")(small_jobs.noop)
small_io = dramatiq.actor(store_results=True, actor_name="small_io")(small_jobs.small_io)
