"""A mock node on loopback, through which a test scripts the node's side of the device protocol."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any, TypeVar

from websockets.asyncio.server import ServerConnection, serve
from websockets.exceptions import ConnectionClosedOK

from rollcall_gateway import Device
from rollcall_gateway._session import messages as wire

T = TypeVar("T")
TIMEOUT = 20
SLOT = 1


class Peer:
    """The node's end of one device connection."""

    def __init__(self, socket: ServerConnection) -> None:
        self.socket = socket
        self.frames: list[Any] = []
        #: The number of unprompted `Pong` frames, which are not added to `frames`.
        self.signs_of_life = 0
        #: If True, `expect` responds to `AckRequest` frames instead of adding them to `frames`.
        self.acknowledges = True

    async def send(self, body: Any, slot: int = SLOT) -> None:
        await self.socket.send(wire.encode_frame(wire.FROM_NODE, slot, body))

    async def expect(self, kind: type[T], **fields: Any) -> T:
        """Returns the next frame of the given type and field values. Other frames are buffered."""

        def matches(frame: Any) -> bool:
            return isinstance(frame, kind) and all(getattr(frame, name) == value for name, value in fields.items())

        while True:
            for frame in self.frames:
                if matches(frame):
                    self.frames.remove(frame)
                    return frame
            message = await asyncio.wait_for(self.socket.recv(), TIMEOUT)
            frame = wire.decode_frame(wire.FROM_DEVICE, message)[1]
            if frame == wire.Pong(0):
                self.signs_of_life += 1
            elif isinstance(frame, wire.AckRequest) and self.acknowledges:
                await self.send(wire.Ack(), slot=0)
            else:
                self.frames.append(frame)

    async def read_to_end(self) -> None:
        """Reads and acknowledges frames until the device closes the connection."""
        with suppress(ConnectionClosedOK):
            await self.expect(type(None))

    async def welcome(
        self, epoch: int = 1, *, resumed: bool = False, next_event: int = 0, **settings: Any
    ) -> wire.Attach:
        """Completes the handshake and the attach, and returns the device's `Attach`."""
        self.hello = await self.expect(wire.Hello, protocol_min=1, credit=True)
        options = {"protocol": 1, "node": "n1", "cluster_id": "k", "heartbeat_interval": 10.0}
        await self.send(
            wire.Welcome(**{**options, **settings}, credit=True, events=True, streams=True, acks=True), slot=0
        )
        attach = await self.expect(wire.Attach)
        await self.send(wire.Attached("k", epoch, b"resume", resumed, next_event=next_event))
        return attach

    async def call(self, tag: int, action: str, payload: bytes = b"", **more: Any) -> None:
        options = {"token": b"t%d" % tag, "epoch": 1, "remaining": 30.0, "payload_bytes": len(payload), **more}
        await self.send(wire.Call(tag=tag, action=action, payload=payload, **options))


class Node:
    """Accepts device connections."""

    def __init__(self) -> None:
        self.url = ""
        self._peers: asyncio.Queue[Peer] = asyncio.Queue()

    async def peer(self) -> Peer:
        """Waits for the next connection."""
        return await asyncio.wait_for(self._peers.get(), TIMEOUT)

    async def _take(self, socket: ServerConnection) -> None:
        await self._peers.put(Peer(socket))
        await socket.wait_closed()


@asynccontextmanager
async def node() -> AsyncIterator[Node]:
    mock = Node()
    async with serve(mock._take, "127.0.0.1", 0, subprotocols=["rollcall.device.v1"], max_size=None) as server:
        mock.url = f"ws://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        yield mock


def play(device: Device, script: Callable[[Node], Awaitable[None]], **options: Any) -> None:
    """Serves a device while a test scripts its node, and stops it afterwards."""

    async def run() -> None:
        async with node() as mock:
            serving = asyncio.create_task(device.serve(mock.url, **options))
            try:
                await script(mock)
            finally:
                serving.cancel()
                with suppress(asyncio.CancelledError):
                    await serving

    asyncio.run(asyncio.wait_for(run(), 3 * TIMEOUT))
