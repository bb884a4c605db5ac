"""The device's end of a stream: the output that the caller has not acknowledged, and the reads that wait for more.

A part is cut from the buffered bytes only when a read asks for it. Parts are therefore small while the caller keeps up
with the handler, and as large as allowed while it does not.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Generic, NamedTuple, TypeVar

from .limits import STREAM_PART_BYTES, STREAM_WAIT

R = TypeVar("R")


class StreamStatus(NamedTuple):
    """The successful reply to a stream request."""

    #: `data`, `last`, `wait`, `done` or `gone`.
    status: str
    payload: bytes = b""


class StreamFailure(NamedTuple):
    """The reply to an invalid request, or to a read beyond the output of a handler that failed."""

    message: str
    code: str = ""


StreamReply = StreamStatus | StreamFailure

WAIT = StreamStatus("wait")
OUT_OF_ORDER = StreamFailure("the stream request is out of order")


@dataclass(slots=True)
class _HeldRead(Generic[R]):
    request: R
    max_bytes: int
    until: float


class StreamBuffer(Generic[R]):
    """The output of one stream. `R` identifies a read, so that its reply can be sent."""

    def __init__(self, window: int) -> None:
        #: How many more bytes the handler may produce. Negative after a piece that overran the window.
        self.capacity = window
        #: The output that is not in a part yet.
        self._uncut = bytearray()
        #: The unacknowledged parts. The first has the number `_received`.
        self._parts: deque[bytes] = deque()
        self._received = 0
        #: The reply to reads beyond the output, once the handler has ended.
        self._end: StreamReply | None = None
        #: At most one read for each part, so `STREAM_PARTS_AHEAD` bounds this.
        self._reads: dict[int, _HeldRead[R]] = {}

    def push(self, data: bytes | bytearray) -> None:
        """Appends output, even if the buffer has no capacity."""
        self._uncut += data
        self.capacity -= len(data)

    def end(self, error: str | None, code: str = "") -> None:
        """Ends the output, with the handler's error message and code if it failed."""
        self._end = StreamStatus("last") if error is None else StreamFailure(error, code)

    def take(self, max_bytes: int) -> bytes:
        """Removes and returns the payload of the opening reply, which needs no acknowledgement."""
        taken = self._cut(max_bytes)
        self.capacity += len(taken)
        return taken

    def read(
        self, request: R, part: int, received: int, max_bytes: int, remaining: float | None, now: float
    ) -> Iterator[tuple[R, StreamReply]]:
        """Registers a read whose caller waits for `remaining` seconds, and yields the replies that are due."""
        if part < self._received or received > self._next_part:
            yield request, OUT_OF_ORDER
            return
        while self._received < received:
            self.capacity += len(self._parts.popleft())
            self._received += 1
        if earlier := self._reads.get(part):
            yield earlier.request, WAIT
        wait = STREAM_WAIT if remaining is None else min(STREAM_WAIT, remaining / 2)
        self._reads[part] = _HeldRead(request, min(max_bytes, STREAM_PART_BYTES), now + wait)
        yield from self.replies(now)

    def replies(self, now: float) -> Iterator[tuple[R, StreamReply]]:
        """Yields the replies that are due, in the order of the parts. Call it after `push`, `end` and at `wake_at`."""
        for part, read in sorted(self._reads.items()):
            # Also cut the parts whose reads were overtaken by this one.
            while self._next_part <= part and self._uncut:
                self._parts.append(self._cut(read.max_bytes))
            reply = self._reply_for(part)
            if reply or read.until <= now:
                del self._reads[part]
                yield read.request, reply or WAIT

    def wake_at(self) -> float | None:
        """Returns the time at which the next read stops waiting."""
        return min((read.until for read in self._reads.values()), default=None)

    def held_reads(self) -> list[R]:
        """Returns the reads that wait for output."""
        return [read.request for read in self._reads.values()]

    def remove_reads(self, is_removed: Callable[[R], bool]) -> list[R]:
        """Removes and returns the held reads that match `is_removed`."""
        parts = [part for part, read in self._reads.items() if is_removed(read.request)]
        return [self._reads.pop(part).request for part in parts]

    @property
    def _next_part(self) -> int:
        return self._received + len(self._parts)

    def _cut(self, max_bytes: int) -> bytes:
        data = bytes(self._uncut[:max_bytes])
        del self._uncut[:max_bytes]
        return data

    def _reply_for(self, part: int) -> StreamReply | None:
        if part < self._received:
            return OUT_OF_ORDER
        if part >= self._next_part:
            return self._end
        is_last = isinstance(self._end, StreamStatus) and not self._uncut and part + 1 == self._next_part
        return StreamStatus("last" if is_last else "data", self._parts[part - self._received])
