"""An asyncio protocol that takes over a transport after the WebSocket handshake."""

from __future__ import annotations

import asyncio
import threading
from abc import ABC, abstractmethod

from .._exceptions import reason
from .frames import BINARY, CLOSE, PING, PONG, TEXT, BadFrame, FrameReader, FrameWriter

_NORMAL_CLOSURE = (1000).to_bytes(2, "big")


class _ReadBuffer(threading.local):
    """The buffer into which all connections of a thread read. Its content is copied before the next read.

    A plain `asyncio.Protocol` allocates 256 KiB for each read, which costs several system calls.
    """

    def __init__(self) -> None:
        self.view = memoryview(bytearray(256 * 1024))


_READ_BUFFER = _ReadBuffer()


class WebSocket(asyncio.BufferedProtocol, ABC):
    """An open WebSocket that responds to control frames, and passes messages to its subclass."""

    def __init__(self, message_bytes: int) -> None:
        #: The frames for the next `write`.
        self.frames = FrameWriter()
        #: True while the transport is open and its buffer is below the high-water mark.
        self.is_writable = False
        self._reader = FrameReader(message_bytes)
        self._transport: asyncio.Transport | None = None
        self._has_sent_close = False
        #: The payload of the newest ping that arrived while the transport was not writable.
        self._ping: bytes | None = None

    @abstractmethod
    def messages_received(self, messages: list[tuple[int, bytes]]) -> None:
        """Handles the text and binary messages of one read. The list is empty if the read completed none."""

    @abstractmethod
    def ended(self, why: str) -> None:
        """Handles the end of the connection, unless `abort` ended it. `why` is a phrase such as "was closed"."""

    def take_over(self, transport: asyncio.Transport, received: bytes, buffer_bytes: int) -> None:
        """Starts to serve `transport`, on which `received` has already arrived after the handshake."""
        self._transport = transport
        was_lost = transport.is_closing()
        if not was_lost:
            self.is_writable = True
            transport.set_protocol(self)
            transport.set_write_buffer_limits(buffer_bytes)
        if received:
            self._receive(received)
        if was_lost:
            self.connection_lost(None)

    @property
    def is_connected(self) -> bool:
        """True from `take_over` until the connection has ended."""
        return self._transport is not None

    def write(self) -> bool:
        """Hands the collected frames to the transport. Returns False if it no longer accepts data."""
        data = self.frames.take()
        if self._transport is None or self._has_sent_close or self._transport.is_closing():
            return False
        if data:
            self._transport.write(data)
        return True

    def send_close(self, payload: bytes = _NORMAL_CLOSURE) -> None:
        """Starts the closing handshake. Nothing is written afterwards."""
        self.frames.add(payload, CLOSE)
        self.write()
        self._has_sent_close = True
        self.is_writable = False

    def abort(self) -> None:
        """Drops the connection immediately."""
        transport = self._transport
        self._transport = None
        self.is_writable = False
        if transport:
            transport.abort()

    def fail(self, why: str) -> None:
        """Drops the connection and calls `ended`, unless the connection has already ended."""
        if self._transport:
            self.abort()
            self.ended(why)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 the buffer has a fixed size
        """Returns the buffer for the next read."""
        return _READ_BUFFER.view

    def buffer_updated(self, nbytes: int) -> None:
        """Handles a read."""
        if self._transport:
            self._receive(_READ_BUFFER.view[:nbytes])

    def pause_writing(self) -> None:
        """Records that the transport's buffer is full."""
        self.is_writable = False

    def resume_writing(self) -> None:
        """Records that the transport's buffer has drained."""
        self.is_writable = self._transport is not None and not self._has_sent_close
        self._pong()

    def connection_lost(self, exc: Exception | None) -> None:
        """Reports a connection that ended without a closing handshake."""
        if self._transport:
            self._transport = None
            self.is_writable = False
            self.ended(f"was lost: {reason(exc) if exc else 'no close frame received'}")

    def _receive(self, data: bytes | memoryview) -> None:
        try:
            messages = self._reader.feed(data)
        except BadFrame as error:
            self.fail(f"violated the WebSocket protocol: {error}")
            return
        for opcode, _ in messages:
            if opcode > BINARY:
                self._receive_with_control(messages)
                return
        self.messages_received(messages)

    def _receive_with_control(self, messages: list[tuple[int, bytes]]) -> None:
        self.messages_received([message for message in messages if message[0] in (TEXT, BINARY)])
        for opcode, payload in messages:
            if opcode == PING:
                self._ping = payload
            elif opcode == CLOSE:
                self.send_close(payload[:2])
                detail = payload[2:].decode(errors="replace") or int.from_bytes(payload[:2], "big") or "no code"
                self.fail(f"was closed by the node: {detail}")
        self._pong()

    def _pong(self) -> None:
        if self._ping is not None and self.is_writable:
            self.frames.add(self._ping, PONG)
            self._ping = None
            self.write()
