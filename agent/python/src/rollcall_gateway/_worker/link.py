"""One WebSocket connection to a node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from .._core import limits
from .._core.events import Connected, Input, Lost, Written
from .._exceptions import log_exception, reason
from .._session.messages import FROM_DEVICE, Ack, Chunk, FromNode, Hello, Pong, encode_frame
from .._session.pacer import Pacer
from .._session.result_queue import Outgoing, ResultQueue
from .._websocket.protocol import WebSocket
from .dial import Dialler, NotOpened

#: Maximum size of an incoming frame. Ample for a chunk, or for a call's names and metadata.
FRAME_BYTES = 8 * 1024 * 1024
#: Maximum number of queued frames. Beyond it, the node is not reading and the connection is
#: dropped.
QUEUED_FRAMES = 131_072

_SIGN_OF_LIFE = encode_frame(FROM_DEVICE, 0, Pong(0))


class Link(WebSocket):
    """A connection that dials in the background. It passes frames to `receive`, and other inputs to `report`."""

    def __init__(
        self,
        connection: int,
        server: str,
        dialler: Dialler,
        hello: Hello,
        report: Callable[[Input], None],
        receive: Callable[[Link, list[tuple[int, bytes]]], None],
    ) -> None:
        super().__init__(FRAME_BYTES)
        self.id = connection
        self.queue = ResultQueue()
        self.queue.push_first(0, hello)
        #: The time at which the connection becomes idle, unless it receives more data.
        self.active_until = 0.0
        self.server = server
        self._report = report
        self._deliver = receive
        self._loop = asyncio.get_running_loop()
        self._pacer = Pacer()
        self._is_ending = False
        self._is_flush_scheduled = False
        #: True if an unprompted `Pong` was sent since the last read.
        self._has_shown_life = False
        #: Since when reads have completed no frame, or when that was last reported.
        self._incomplete_since: float | None = None
        self._dialling = asyncio.create_task(self._dial(dialler))

    def wake(self) -> None:
        """Schedules a `flush` after frames were queued."""
        if not self._is_flush_scheduled:
            self._is_flush_scheduled = True
            self._loop.call_soon(self._flush_scheduled)

    def send(self, frame: bytes) -> None:
        """Sends an encoded frame by the next `flush` at the latest. Requires `is_writable`."""
        frames = self.frames
        frames.add(frame)
        if frames.size >= limits.UNSENT_BYTES:
            self.write()

    def show_life(self) -> None:
        """Writes an unprompted `Pong` immediately, to show that the device is alive. Sends at most one per read."""
        if self.is_writable and not self._has_shown_life:
            self._has_shown_life = True
            self.frames.add(_SIGN_OF_LIFE)
            self.write()

    def flush(self) -> None:
        """Writes queued frames for as long as the transport accepts them."""
        try:
            while self.is_writable and (frame := self._pop()):
                self.send(encode_frame(FROM_DEVICE, frame.slot, frame.body))
                if frame.call is not None:
                    self._report(Written(frame.call))
        except Exception as error:  # noqa: BLE001 the device reconnects
            log_exception(f"failed to send a frame to {self.server}", error)
            self.fail(f"failed: {reason(error)}")
        if self._is_ending and self.is_writable:
            self.send_close()
        self.write()

    def observe(self, body: FromNode, now: float) -> bool:
        """Passes a frame from the node to the pacer. Returns True if it needs no other handling."""
        if not isinstance(body, (Ack, Chunk)):
            return False
        if self.queue.has_parts:
            self.wake()
        if isinstance(body, Ack):
            return self._pacer.acknowledge(body.clock_millis, now * 1000)
        self._pacer.call_chunk_received()
        return False

    def end(self) -> None:
        """Closes the connection once the queue is empty."""
        self._is_ending = True
        self.wake()

    def drop(self) -> None:
        """Aborts the connection. The session remains resumable for the resume window."""
        self.abort()
        self._dialling.cancel()

    def messages_received(self, messages: list[tuple[int, bytes]]) -> None:
        """Passes frames to the worker."""
        # A proxy's WebSocket pings do not show that the node is alive.
        if not messages and not self._reader.is_mid_message:
            return
        self._has_shown_life = False
        if messages:
            self._incomplete_since = None
        elif self._incomplete_since is None:
            self._incomplete_since = self._loop.time()
        elif self._loop.time() >= self._incomplete_since + limits.RECEIVING_INTERVAL:
            self._incomplete_since = self._loop.time()
            self.show_life()
        self._deliver(self, messages)

    def resume_writing(self) -> None:
        """Continues with the queued frames."""
        super().resume_writing()
        self.wake()

    def ended(self, why: str) -> None:
        """Reports the lost connection."""
        self._report(Lost(self.id, f"the connection to {self.server} {why}"))

    def _pop(self) -> Outgoing | None:
        if self._is_ending or not (len(self.queue) or self._pacer.has_unprobed_parts):
            return self.queue.pop()
        return self._pacer.pop(self.queue, self._loop.time() * 1000)

    def _flush_scheduled(self) -> None:
        self._is_flush_scheduled = False
        self.flush()
        if len(self.queue) > QUEUED_FRAMES:
            self.fail("was dropped because the node is not reading")

    async def _dial(self, dialler: Dialler) -> None:
        opened = await dialler.dial(self.server)
        if isinstance(opened, NotOpened):
            self._report(Lost(self.id, *opened))
            return
        self._report(Connected(self.id))
        self.take_over(*opened, limits.UNSENT_BYTES)
        self.flush()
