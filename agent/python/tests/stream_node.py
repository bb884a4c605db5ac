"""A mock of a node's API port on loopback that serves call streams, and HTTP calls for the fallback."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any

from websockets.frames import Frame, Opcode
from websockets.server import ServerProtocol

from rollcall_gateway import AsyncClient
from rollcall_gateway._caller.stream_codec import REASONS, Failure, InvokeResponse, InvokeStreamResponse
from rollcall_gateway._session.codec import data, datas, decode, encode, flag, message, pairs, seconds, text, uint

TIMEOUT = 20
NOT_EXECUTED, UNKNOWN, EXECUTED = 1, 2, 3
SHUTTING_DOWN = Failure(14, REASONS.index("SHUTTING_DOWN"), NOT_EXECUTED, "draining")


@dataclass
class InvokeRequest:
    namespace: str = text(1)
    group: str = text(2)
    action: str = text(3)
    device_id: str = text(4)
    payload: bytes = data(5)
    content_type: str = text(6)
    metadata: dict[str, str] = pairs(7)
    labels: dict[str, str] = pairs(8)
    affinity_key: str = text(9)
    request_id: str = text(10)
    idempotent: bool = flag(11)
    connect_wait: float | None = seconds(12)
    timeout: float | None = seconds(13)
    min_index: int = uint(14)
    accept_gzip: bool = flag(15)


@dataclass
class CancelCall:
    pass


@dataclass
class FramePacket:
    frames: list[bytes] = datas(1)


@dataclass
class InvokeStreamRequest:
    tag: int = uint(1)
    call: InvokeRequest | None = message(2, InvokeRequest)
    cancel: CancelCall | None = message(3, CancelCall)
    packet: FramePacket | None = message(4, FramePacket)


class Stream:
    """The node's end of one call stream."""

    def __init__(self, protocol: ServerProtocol, writer: asyncio.StreamWriter, request: Any) -> None:
        self.request = request
        self.transport = writer.transport
        #: The size and the number of frames of each binary message.
        self.messages: list[tuple[int, int]] = []
        self.closed = asyncio.Event()
        self.protocol = protocol
        self._received: asyncio.Queue[Any] = asyncio.Queue()

    async def next(self) -> Any:
        """Returns the next `InvokeStreamRequest`, or the JSON value of a text message."""
        return await asyncio.wait_for(self._received.get(), TIMEOUT)

    def send(self, content: bytes | dict[str, Any]) -> None:
        if isinstance(content, bytes):
            self.protocol.send_binary(content)
        else:
            self.protocol.send_text(json.dumps(content).encode())
        self.flush()

    def reply(self, tag: int, payload: bytes = b"stream", **fields: Any) -> None:
        self.send(encode(InvokeStreamResponse(tag, InvokeResponse(payload, **fields))))

    def fail(self, tag: int, failure: Failure) -> None:
        self.send(encode(InvokeStreamResponse(tag, failure=failure)))

    async def echo(self, count: int = 1) -> None:
        for _ in range(count):
            frame = await self.next()
            self.reply(frame.tag, frame.call.payload, content_type=frame.call.content_type)

    def flush(self) -> None:
        self.transport.write(b"".join(self.protocol.data_to_send()))

    def take(self, frame: Frame) -> None:
        if frame.opcode is Opcode.TEXT:
            self._received.put_nowait(json.loads(bytes(frame.data)))
        elif frame.opcode is Opcode.BINARY:
            frames = decode(InvokeStreamRequest, bytes(frame.data)).packet.frames
            self.messages.append((len(frame.data), len(frames)))
            for each in frames:
                self._received.put_nowait(decode(InvokeStreamRequest, each))


class StreamNode:
    """Hands call streams to the test, and responds to each HTTP call with the payload `http`."""

    def __init__(self) -> None:
        self.url = ""
        #: How to handle a WebSocket handshake: "accept" it, "swallow" it (never respond), accept it
        #: but send "no ready" message, or respond with the given bytes and close the connection.
        self.handshake: str | bytes = "accept"
        self.message_bytes = 16 * 1024 * 1024
        self.handshakes = 0
        self.http_calls: list[str] = []
        self.writers: list[asyncio.StreamWriter] = []
        self._streams: asyncio.Queue[Stream] = asyncio.Queue()

    async def stream(self) -> Stream:
        return await asyncio.wait_for(self._streams.get(), TIMEOUT)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        with suppress(OSError, asyncio.IncompleteReadError):
            while (head := await reader.readuntil(b"\r\n\r\n")).startswith(b"POST"):
                await reader.readexactly(int(head.partition(b"content-length: ")[2].split()[0]))
                self.http_calls.append(head.decode())
                writer.write(b"HTTP/1.1 200 OK\r\nrollcall-request-id: r\r\ncontent-length: 4\r\n\r\nhttp")
            self.handshakes += 1
            if isinstance(self.handshake, bytes):
                writer.write(self.handshake)
            elif self.handshake == "swallow":
                await reader.read()
            else:
                await self._serve_stream(head, reader, writer)
        writer.close()

    async def _serve_stream(self, head: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        protocol = ServerProtocol(subprotocols=["rollcall.invoke.v1"], max_size=self.message_bytes)
        protocol.receive_data(head)
        (request,) = protocol.events_received()
        protocol.send_response(protocol.accept(request))
        stream = Stream(protocol, writer, request)
        stream.send(
            {"future": {}} if self.handshake == "no ready" else {"ready": {"message_bytes": self.message_bytes}}
        )
        self._streams.put_nowait(stream)
        try:
            while received := await reader.read(1 << 20):
                protocol.receive_data(received)
                for frame in protocol.events_received():
                    stream.take(frame)
        finally:
            stream.closed.set()


@asynccontextmanager
async def stream_node() -> AsyncIterator[StreamNode]:
    node = StreamNode()
    async with await asyncio.start_server(node.serve, "127.0.0.1", 0) as server:
        node.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        try:
            yield node
        finally:
            for writer in node.writers:
                writer.transport.abort()


def play(script: Callable[[StreamNode, AsyncClient], Awaitable[None]], **options: Any) -> None:
    """Runs a script with a mock node and a client for it."""

    async def run() -> None:
        async with stream_node() as node, AsyncClient(node.url, **options) as client:
            await script(node, client)

    asyncio.run(asyncio.wait_for(run(), 3 * TIMEOUT))
