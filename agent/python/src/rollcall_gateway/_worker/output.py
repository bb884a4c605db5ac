"""Runs the generator that a handler returns, and encodes its pieces.

A plain generator stays in one thread from its first step to its `finally` block, and an async generator in one task, so
both can use thread-locals and context variables. Pieces accumulate until the event loop's next turn, which passes them
to the state machine together. If the caller did not ask for a stream, they accumulate until the generator ends.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncGenerator, Callable, Generator
from contextlib import aclosing, closing, suppress
from types import AsyncGeneratorType, GeneratorType
from typing import Any

from .._core import limits
from .._core.events import Failed, Reply
from .._session.limits import STREAM_WINDOW_BYTES
from .._values import BINARY, OCTETS, encode_text, encode_value
from .outcomes import reply_of

_TEXT = "text/plain; charset=utf-8"
_JSON_LINES = "application/x-ndjson"


def generated_reply(value: object) -> Reply | None:
    """Returns a validated `Reply` whose payload is a generator, or None if the result `value` is not streamed."""
    pieces = value.payload if isinstance(value, Reply) else value
    if type(pieces) is not GeneratorType and type(pieces) is not AsyncGeneratorType:
        return None
    if not isinstance(value, Reply):
        return Reply(pieces)
    head = reply_of(Reply(None, value.content_type, value.metadata))
    return Reply(pieces, head.content_type, head.metadata)


class Output:
    """The output of one generator. `drain` runs in a handler thread, and all other methods in the event loop.

    Args:
        deliver: Receives the output as it is produced. If None, the output is collected into one reply.
        max_payload: The size limit of a collected reply.
    """

    def __init__(
        self, reply: Reply, loop: asyncio.AbstractEventLoop, deliver: Callable[[Reply], None] | None, max_payload: int
    ) -> None:
        self._content_type = reply.content_type
        self._metadata = reply.metadata
        self._loop = loop
        self._deliver = deliver
        self._max_payload = max_payload
        #: The media type whose charset applies to strings, or empty for UTF-8.
        self._text_type = reply.content_type
        self._has_text = False
        #: Whether the generator has produced a piece.
        self.has_begun = False
        #: Guards the following attributes, and wakes a plain generator that is paused.
        self._changed = threading.Condition()
        self._pending = bytearray()
        #: The generator is paused while `_pending` has this many bytes.
        self._capacity = STREAM_WINDOW_BYTES
        self._is_flush_due = False
        self._is_stopped = False
        #: Wakes an async generator that is paused.
        self._resumed = asyncio.Event()

    def drain(self, pieces: Generator[Any, None, Any]) -> Reply | Failed:
        """Runs a plain generator until it ends or is stopped."""
        with closing(pieces):
            for piece in pieces:
                self._put(piece)
                with self._changed:
                    self._changed.wait_for(self._may_proceed)
                if self._is_stopped:
                    break
        return self._outcome()

    async def drain_async(self, pieces: AsyncGenerator[Any, Any]) -> Reply | Failed:
        """Runs an async generator until it ends or is stopped."""
        turn_ends = 0.0
        async with aclosing(pieces):
            async for piece in pieces:
                self._put(piece)
                # A generator that never awaits would otherwise keep the event loop to itself.
                if time.monotonic() >= turn_ends:
                    await asyncio.sleep(0)
                    turn_ends = time.monotonic() + limits.GENERATOR_TURN
                while not self._may_proceed():
                    self._resumed.clear()
                    await self._resumed.wait()
                if self._is_stopped:
                    break
        return self._outcome()

    def set_capacity(self, capacity: int) -> None:
        """Sets how many bytes the generator may produce beyond those that were delivered."""
        with self._changed:
            self._capacity = capacity
            self._changed.notify()
        self._resumed.set()

    def stop(self) -> None:
        """Closes the generator at its current or next `yield`, and discards its output."""
        self._is_stopped = True
        self.set_capacity(0)

    def flush(self) -> None:
        """Delivers the pieces that have accumulated."""
        with self._changed:
            if self._deliver is None or self._is_stopped or not self._is_flush_due:
                return
            self._is_flush_due = False
            data = self._pending
            self._pending = bytearray()
            self._capacity -= len(data)
        self._deliver(Reply(data, self._content_type, self._metadata))

    def _may_proceed(self) -> bool:
        return self._deliver is None or self._is_stopped or len(self._pending) < self._capacity

    def _put(self, piece: object) -> None:
        self.has_begun = True
        data, content_type = self._encode(piece)
        self._content_type = self._content_type or content_type
        with self._changed:
            self._pending += data
            if self._deliver is None:
                self._is_stopped |= len(self._pending) > self._max_payload
            elif not self._is_flush_due:
                self._is_flush_due = True
                # The loop is closed if this thread has outlived the device.
                with suppress(RuntimeError):
                    self._loop.call_soon_threadsafe(self.flush)

    def _encode(self, piece: object) -> tuple[bytes, str]:
        if isinstance(piece, BINARY):
            return encode_value(piece)[0], OCTETS
        if isinstance(piece, str):
            return self._encode_text(piece), _TEXT
        if isinstance(piece, Reply):
            raise TypeError("a generator cannot yield a Reply; return Reply(generator, content_type) instead")
        return (b"null" if piece is None else encode_value(piece)[0]) + b"\n", _JSON_LINES

    def _encode_text(self, text: str) -> bytes:
        if not self._text_type:
            return str.encode(text)
        data = encode_text(text, self._text_type)
        if self._has_text:
            # Charsets such as UTF-16 begin each string with a byte order mark.
            return data.removeprefix(encode_text("", self._text_type))
        self._has_text = True
        return data

    def _outcome(self) -> Reply | Failed:
        """Returns the collected reply. For a stream that has begun, a `Reply` only signals success."""
        if self._deliver:
            return Reply(b"", self._content_type, self._metadata)
        size = len(self._pending)
        if size > self._max_payload:
            return Failed(f"the reply exceeds the node's limit of {self._max_payload} bytes; read it as a stream", size)
        return Reply(bytes(self._pending), self._content_type, self._metadata)
