"""The program of a worker's stand-in: a worker that only acts as the steward.

Do not move this module. A running worker starts it by name after an upgrade in place.
"""

import signal
import sys

import msgspec

from coord import aio
from coord.client.concurrency.event_loop import run
from coord.process.one_release import refuse_other_releases
from coord.process.parent_death import die_with_parent
from coord.workers.jobs.keys import Places
from coord.workers.service.stand_in import StandInRequest
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import shut_down_on_signals
from coord.workers.worker.telemetry import configure_log
from coord.workers.worker.worker import Worker


def main() -> None:
    """Read the request from standard input, and work until TERM."""
    refuse_other_releases()
    request = msgspec.json.decode(sys.stdin.buffer.read(), type=StandInRequest)
    die_with_parent(request.parent_pid, signal.SIGTERM)
    output = configure_log(request.log_level, request.log_format)
    try:
        run(_work(request))
    finally:
        output.finish()


async def _work(request: StandInRequest) -> None:
    settings = WorkerSettings(
        request.name,
        PoolSettings(app="coord.workers.app.empty:app", slots=1),
        queues=(),
        ttl_ms=request.ttl_ms,
        places=Places(request.space),
        only_steward=True,
        format_level=request.format_level,
    )
    connection = request.connection
    async with aio.connect(connection.endpoints, use_reserve=True, **connection.access) as client:
        worker = Worker(client, settings)
        shut_down_on_signals(worker.shutdown)
        await worker.run()


if __name__ == "__main__":
    main()
