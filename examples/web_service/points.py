"""A web service that registers itself, follows a setting, takes a lock and calls its peers.

    ADDRESS=127.0.0.1:8001 gunicorn --preload -k asgi -w 2 -b 127.0.0.1:8001 points:app
    ADDRESS=127.0.0.1:8002 uvicorn --port 8002 points:app

The guide is docs/recipes/servers.md.
"""

import asyncio
import atexit
import os
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager

import httpx
from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

import coord
from coord import ops
from coord.errors import CoordError
from coord.recipes import Instance, NotHolder, blocking

ADDRESS = os.environ["ADDRESS"]

# With --preload, this runs once, in gunicorn's master. The registration stays there, and the client
# and the views start again in each worker. With SETTINGS_CACHE, it also starts during an outage.
client = coord.connect()
config = blocking.Config(client, "config/points/", cache=os.environ.get("SETTINGS_CACHE"))
per_order = config.setting("per_order", int, 1)
registry = blocking.Registry(client)
opened = ExitStack()
atexit.register(opened.close)
opened.enter_context(config)
peers = opened.enter_context(registry.follow("points").patient())
opened.enter_context(registry.register("points", Instance(ADDRESS), ttl=5).patient())
balancer = blocking.Balancer(peers)

http = httpx.Client(timeout=20, trust_env=False)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Deregister on shutdown. `atexit` would not run, because uvicorn exits through a signal."""
    yield
    await asyncio.to_thread(opened.close)


app = FastAPI(lifespan=lifespan)


@app.post("/orders/{order}")
def place(order: str) -> JSONResponse:
    """Ask any live instance to credit the order."""

    def ask(instance: Instance) -> httpx.Response:
        return http.put(f"http://{instance.address}/credits/{order}")

    answer = balancer.call(ask, idempotent=True)
    return JSONResponse(answer.json(), answer.status_code)


@app.put("/credits/{order}")
def credit(order: str) -> dict[str, object]:
    """Add the points of an order to the total, once."""
    with client.lock("locks/points", timeout=15, ttl=5) as held:
        found = client.get("points/total").kvs
        total = int(found[0].value) if found else 0
        if not client.get(f"points/orders/{order}").kvs:
            points = per_order.value
            total += points
            writes = [
                ops.put("points/total", str(total)),
                ops.put(f"points/orders/{order}", str(points)),
            ]
            if not client.txn([held.guard()], writes).succeeded:
                raise NotHolder
    return {"total": total, "by": ADDRESS}


@app.get("/health")
def health() -> dict[str, object]:
    """Report `error` for alerting, but do not fail: that would remove all instances together."""
    error = config.error or peers.error
    return {
        "error": error and str(error),
        "per_order": per_order.value,
        "peers": [each.address for each in peers.living],
        "process": os.getpid(),
    }


@app.exception_handler(CoordError)
@app.exception_handler(httpx.TransportError)
def try_again(request: Request, error: Exception) -> JSONResponse:
    """Ask the caller to retry, which is safe because each order is counted only once."""
    return JSONResponse({"error": str(error)}, 503)
