"""Schedules the outgoing frames of one connection.

Control frames go first. Small frames are interleaved with chunks of large payloads, with at most
`SMALL_FRAMES_PER_CHUNK` between two chunks, so that neither kind starves the other. Large payloads
are served round-robin, and one that runs out of credit does not block the others.

A payload starts with a share of the window as its credit, which saves the round trip for a grant.
It returns the share once it is sent, discarded or granted credit.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

from .limits import SMALL_FRAMES_PER_CHUNK

F = TypeVar("F")
K = TypeVar("K")


@dataclass(frozen=True)
class Part(Generic[K]):
    """A chunk of the payload identified by `key`."""

    key: K
    data: bytes
    last: bool


@dataclass
class _Large(Generic[F, K]):
    key: K
    #: The frame that carries the first part, or None once it has been sent.
    first: F | None
    payload: memoryview
    #: Bytes that may still be sent.
    credit: int
    #: The bytes of the window that this payload holds.
    share: int


class FrameScheduler(Generic[F, K]):
    """The send queue of one connection. `F` is a frame, and `K` identifies a large payload."""

    def __init__(self, chunk_bytes: int) -> None:
        self.chunk_bytes = chunk_bytes
        #: Bytes that payloads may send without credit, in total.
        self.window = 0
        self._shared = 0
        self._control: deque[F] = deque()
        self._small: deque[F] = deque()
        self._large: deque[_Large[F, K]] = deque()
        #: Large payloads that are waiting for credit.
        self._blocked: dict[K, _Large[F, K]] = {}
        self._small_since_chunk = 0

    def __len__(self) -> int:
        """Returns the number of queued frames and large payloads, including blocked ones."""
        return len(self._control) + len(self._small) + len(self._large) + len(self._blocked)

    @property
    def has_parts(self) -> bool:
        """True if a part of a large payload is ready to send."""
        return bool(self._large)

    def payloads(self) -> set[K]:
        """Returns the keys of the large payloads, including blocked ones."""
        return {large.key for large in self._large} | self._blocked.keys()

    def push_control(self, frame: F) -> None:
        """Queues a frame ahead of all small frames and chunks."""
        self._control.append(frame)

    def push_small(self, frame: F) -> None:
        """Queues a small frame."""
        self._small.append(frame)

    def push_large(self, key: K, first: F | None, rest: bytes | memoryview, *, use_window: bool = True) -> None:
        """Queues a large payload. `first` is its opening frame, or None if that has already been written."""
        share = min(len(rest), max(self.window - self._shared, 0)) if use_window else 0
        self._shared += share
        large = _Large(key, first, memoryview(rest), share, share)
        if first is None:
            self._wait_for_turn(large)
        else:
            # The opening frame is as large as a chunk, so it is scheduled like one.
            self._large.append(large)

    def add_credit(self, key: K, amount: int) -> None:
        """Adds credit for a payload. Late credit for an unknown payload is ignored."""
        large = self._blocked.get(key) or next((large for large in self._large if large.key == key), None)
        if large is None or amount == 0:
            return
        large.credit += amount
        self._return_share(large)
        if self._blocked.pop(key, None):
            self._large.append(large)

    def drop(self, unwanted: Callable[[K], bool]) -> int:
        """Discards the payloads whose keys match `unwanted`, and returns the number of unsent bytes."""
        dropped = [large for large in (*self._large, *self._blocked.values()) if unwanted(large.key)]
        self._large = deque(large for large in self._large if not unwanted(large.key))
        self._blocked = {key: large for key, large in self._blocked.items() if not unwanted(key)}
        for large in dropped:
            self._return_share(large)
        return sum(len(large.payload) for large in dropped)

    def pop(self, chunk_limit: int | None = None) -> F | Part[K] | None:
        """Removes and returns the next frame or chunk, or None if nothing can be sent.

        A chunk has at most `chunk_limit` bytes. If that is 0, large payloads wait.
        """
        if self._control:
            return self._control.popleft()
        if self._large and chunk_limit != 0 and (not self._small or self._small_since_chunk >= SMALL_FRAMES_PER_CHUNK):
            self._small_since_chunk = 0
            return self._pop_part(self._large.popleft(), min(self.chunk_bytes, chunk_limit or self.chunk_bytes))
        if not self._small:
            return None
        self._small_since_chunk += 1
        return self._small.popleft()

    def _pop_part(self, large: _Large[F, K], chunk_bytes: int) -> F | Part[K]:
        if large.first is not None:
            first, large.first = large.first, None
            self._wait_for_turn(large)
            return first
        max_bytes = min(chunk_bytes, large.credit)
        data, large.payload = bytes(large.payload[:max_bytes]), large.payload[max_bytes:]
        large.credit -= len(data)
        if large.payload:
            self._wait_for_turn(large)
        else:
            self._return_share(large)
        return Part(large.key, data, not large.payload)

    def _return_share(self, large: _Large[F, K]) -> None:
        self._shared -= large.share
        large.share = 0

    def _wait_for_turn(self, large: _Large[F, K]) -> None:
        if large.credit == 0:
            self._blocked[large.key] = large
        else:
            self._large.append(large)
