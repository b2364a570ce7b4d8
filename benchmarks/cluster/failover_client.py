"""One trial of `failover`: signals a leader, and prints the seconds until a write is acknowledged.

It is started as a file by the Python of the version that it measures, so it imports only coord.
"""

import base64
import http.client
import itertools
import json
import os
import random
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress

import coord

_WARM_S = 0.4  # longer than a member needs to become idle
_ETCD_TRY_S = 0.1  # etcd does not answer a write that was forwarded to the lost leader
_PATIENCE_S = 60.0


def etcd_put(endpoints: list[str]) -> Callable[[str], object]:
    """Return a function that writes a key, and tries the members in turn."""

    def put(key: str) -> None:
        body = json.dumps({"key": base64.b64encode(key.encode()).decode()})
        until_s = time.monotonic() + _PATIENCE_S
        for endpoint in itertools.cycle(endpoints):
            connection = http.client.HTTPConnection(endpoint, timeout=_ETCD_TRY_S)
            with closing(connection), suppress(OSError, http.client.HTTPException):
                connection.request("POST", "/v3/kv/put", body)
                if connection.getresponse().status == http.HTTPStatus.OK:
                    return
            if time.monotonic() > until_s:
                raise TimeoutError("etcd accepts no write")

    return put


def measure(put: Callable[[str], object], pid: int, signal_number: int, writers: int) -> float:
    """Return the gap, while `writers` other threads write without a pause."""
    is_over = threading.Event()

    def write(key: str) -> None:
        while not is_over.is_set():
            put(key)

    put("before")
    threads = [threading.Thread(target=write, args=(f"load/{at}",)) for at in range(writers)]
    for thread in threads:
        thread.start()
    try:
        is_over.wait(_WARM_S + random.uniform(0, 0.1))  # at any point between two heartbeats
        began_s = time.perf_counter()
        os.kill(pid, signal_number)
        put("after")
        return time.perf_counter() - began_s
    finally:
        is_over.set()
        for thread in threads:
            thread.join()


def main(system: str, endpoints: str, *numbers: str) -> None:
    """Run one trial; `numbers` are the last arguments of `measure`."""
    if system == "etcd":
        gap_s = measure(etcd_put(endpoints.split(",")), *map(int, numbers))
    else:
        with coord.connect(endpoints, timeout=_PATIENCE_S) as client:
            gap_s = measure(client.put, *map(int, numbers))
    print(gap_s)  # noqa: T201


if __name__ == "__main__":
    main(*sys.argv[1:])
