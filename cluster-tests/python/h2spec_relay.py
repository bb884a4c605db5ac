"""Runs h2spec through a TCP relay that forwards each burst of its frames in one write.

usage: h2spec_relay.py PORT H2SPEC [ARGUMENT...]

Many cases open a stream, and send an invalid frame on it in a second write. A node
that replies between the two has closed the stream, and correctly ignores that frame.
The relay removes this race. It does not change any bytes.
"""

import asyncio
import contextlib
import sys
from asyncio import StreamReader, StreamWriter

# A burst ends when h2spec has sent nothing for this long.
QUIET_SECONDS = 0.1
READ_BYTES = 1 << 20


async def forward(source: StreamReader, sink: StreamWriter, quiet: float) -> None:
    with contextlib.suppress(ConnectionError), contextlib.closing(sink):
        while burst := await source.read(READ_BYTES):
            with contextlib.suppress(asyncio.TimeoutError, ConnectionError):
                while more := await asyncio.wait_for(source.read(READ_BYTES), quiet):
                    burst += more
            sink.write(burst)
            await sink.drain()


async def main(node_port: int, command: list[str]) -> int:
    async def relay(from_client: StreamReader, to_client: StreamWriter) -> None:
        from_node, to_node = await asyncio.open_connection("127.0.0.1", node_port)
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.gather(
                forward(from_client, to_node, QUIET_SECONDS),
                forward(from_node, to_client, 0),
            )

    server = await asyncio.start_server(relay, "127.0.0.1", 0)
    host, port = server.sockets[0].getsockname()
    flags = [f"--host={host}", f"--port={port}"]
    h2spec = await asyncio.create_subprocess_exec(*command, *flags)
    return await h2spec.wait()


if __name__ == "__main__":
    sys.exit(asyncio.run(main(int(sys.argv[1]), sys.argv[2:])))
