"""Encodes and parses WebSocket frames, without extensions. Performs no I/O."""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator

CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
_FINAL = 0x80
_MASKED = 0x80
_CONTROL_BYTES = 125
#: Masking keys are read from the operating system in blocks, to avoid a system call per frame.
_KEYS = struct.Struct("4s" * 256)
_SHORT = struct.Struct("!BB4s").pack
_MEDIUM = struct.Struct("!BBH4s").pack
_LONG = struct.Struct("!BBQ4s").pack


class BadFrame(ValueError):
    """The peer violated the WebSocket protocol, or sent a message above the size limit."""


def portable_mask(data: bytes, mask: bytes) -> bytes:
    """XORs `data` with the repeated four bytes of `mask`."""
    size = len(data)
    repeated = (mask * (size // 4 + 1))[:size]
    return (int.from_bytes(data, "little") ^ int.from_bytes(repeated, "little")).to_bytes(size, "little")


try:
    from websockets.speedups import apply_mask
except ImportError:
    apply_mask = portable_mask  # type: ignore[assignment]


class FrameWriter:
    """Collects masked frames, so that they can be written together."""

    def __init__(self) -> None:
        #: The total size of the collected payloads.
        self.size = 0
        self._parts: list[bytes] = []
        self._keys = _masking_keys()

    def add(self, payload: bytes, opcode: int = BINARY) -> None:
        """Appends a message as one frame."""
        size = len(payload)
        key = next(self._keys)
        if size < 126:
            head = _SHORT(_FINAL | opcode, _MASKED | size, key)
        elif size < 0x10000:
            head = _MEDIUM(_FINAL | opcode, _MASKED | 126, size, key)
        else:
            head = _LONG(_FINAL | opcode, _MASKED | 127, size, key)
        self._parts += (head, apply_mask(payload, key))
        self.size += size

    def take(self) -> bytes:
        """Removes and returns the collected frames."""
        data = b"".join(self._parts)
        self._parts.clear()
        self.size = 0
        return data


def _masking_keys() -> Iterator[bytes]:
    while True:
        yield from _KEYS.unpack(os.urandom(_KEYS.size))


class FrameReader:
    """Parses a server's frames into messages of at most `limit` bytes."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        #: The start of an incomplete frame, which is not parsed again until it has `_needed` bytes.
        self._partial = bytearray()
        self._needed = 0
        #: The opcode of the fragmented message in progress, or `CONTINUATION` if there is none.
        self._opcode = CONTINUATION
        self._fragments = bytearray()

    @property
    def is_mid_message(self) -> bool:
        """True if a message has started to arrive, but is incomplete."""
        return bool(self._partial or self._opcode)

    def feed(self, received: bytes | memoryview) -> list[tuple[int, bytes]]:
        """Consumes received bytes, and returns the opcode and payload of each message that they complete.

        Raises:
            BadFrame: A frame is invalid or too large.
        """
        messages: list[tuple[int, bytes]] = []
        data = memoryview(received)
        while self._partial and data:
            # Copy only the rest of the incomplete frame, and parse the following ones in place.
            missing = self._needed - len(self._partial)
            self._partial += data[:missing]
            data = data[missing:]
            if len(self._partial) == self._needed:
                frame = memoryview(self._partial)
                self._partial = bytearray()
                self._parse(frame, messages)
        self._parse(data, messages)
        return messages

    def _parse(self, data: memoryview, messages: list[tuple[int, bytes]]) -> None:
        """Appends the messages in `data` to `messages`, and keeps an incomplete last frame."""
        at = 0
        total = len(data)
        while (end := at + 2) <= total:
            size = data[at + 1]
            start = end
            if size == 126:
                start += 2
                size = data[end] << 8 | data[end + 1] if start <= total else 0
            elif size == 127:
                start += 8
                size = int.from_bytes(data[end:start], "big") if start <= total else 0
            elif size & _MASKED:
                raise BadFrame("the server masked a frame")
            if size > self._limit:
                raise BadFrame(f"a message is longer than {self._limit} bytes")
            end = start + size
            if end > total:
                break
            if data[at] == _FINAL | BINARY and not self._opcode:
                messages.append((BINARY, data[start:end].tobytes()))
            elif message := self._assemble(data[at], data[start:end].tobytes()):
                messages.append(message)
            at = end
        if at < total:
            self._partial += data[at:]
            self._needed = end - at

    def _assemble(self, first_byte: int, payload: bytes) -> tuple[int, bytes] | None:
        """Handles a control frame, a text frame or a fragment. Returns the message if it is complete."""
        opcode = first_byte & ~_FINAL
        is_final = first_byte & _FINAL
        if opcode in (CLOSE, PING, PONG) and is_final and len(payload) <= _CONTROL_BYTES:
            return opcode, payload
        if opcode not in ((CONTINUATION,) if self._opcode else (TEXT, BINARY)):
            raise BadFrame(f"unexpected frame with the first byte {first_byte:#04x}")
        self._opcode = self._opcode or opcode
        self._fragments += payload
        if len(self._fragments) > self._limit:
            raise BadFrame(f"a message is longer than {self._limit} bytes")
        if not is_final:
            return None
        message = (self._opcode, bytes(self._fragments))
        self._opcode = CONTINUATION
        self._fragments.clear()
        return message
