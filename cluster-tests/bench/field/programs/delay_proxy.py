"""A TCP proxy for a server on loopback, which delays both directions without limiting their rate.

usage: delay_proxy PORT UPSTREAM_PORT DELAY_SECONDS

It terminates TCP, so it exposes the round trips of the protocols above TCP, but not TCP's slow start.
It listens on all addresses of the benchmark's namespace, so that it is reachable over emulated links.
"""

import asyncio
import contextlib
import sys

_READ_BYTES = 1 << 20
_QUEUED_READS = 4096


async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float) -> None:
    """Copies one direction until it ends."""
    clock = asyncio.get_running_loop().time
    in_transit: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(_QUEUED_READS)

    async def receive() -> None:
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(_READ_BYTES):
                await in_transit.put((clock() + delay, data))
        await in_transit.put((clock() + delay, b""))

    receiving = asyncio.create_task(receive())
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while True:
            due, data = await in_transit.get()
            await asyncio.sleep(due - clock())
            if not data:
                break
            writer.write(data)
            await writer.drain()
    receiving.cancel()


async def main(port: int, upstream_port: int, delay: float) -> None:
    """Serves until the process is killed."""

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        upstream = await asyncio.open_connection("127.0.0.1", upstream_port, limit=4 * _READ_BYTES)
        await asyncio.gather(relay(reader, upstream[1], delay), relay(upstream[0], writer, delay))

    server = await asyncio.start_server(accept, "0.0.0.0", port, limit=4 * _READ_BYTES)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])))
