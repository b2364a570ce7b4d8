"""A relay between two ports of this machine, with the speed and the delay of a network."""

import asyncio
import contextlib
import ctypes

PACKET_BYTES = 8192


class Link(ctypes.Structure):
    """Speed and delay in each direction; a C structure, so that processes can share it."""

    _fields_ = (("mbit", ctypes.c_double), ("delay_ms", ctypes.c_double))


async def carry(link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copy one direction of a connection at the speed of the link, and with its delay."""
    loop, free_s = asyncio.get_running_loop(), 0.0
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while data := await reader.read(PACKET_BYTES):
            free_s = max(free_s, loop.time()) + len(data) * 8 / (link.mbit * 1e6)
            loop.call_at(free_s + link.delay_ms / 1000, writer.write, data)
            await asyncio.sleep(free_s - loop.time() - 0.05)  # early, so that the link never idles


async def relay(
    link: Link, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Connect a caller to a server's port."""
    with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncio.CancelledError):
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(carry(link, reader, far_writer), carry(link, far_reader, writer))
