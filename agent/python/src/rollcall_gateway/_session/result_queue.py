"""A device's send queue, which splits large results into chunks and applies flow control."""

from __future__ import annotations

import dataclasses
from collections import deque
from typing import NamedTuple

from .frame_scheduler import FrameScheduler, Part
from .limits import CHUNK_BYTES, FIRST_PART_BYTES
from .messages import AckRequest, Cancelled, Chunk, FromDevice, Result


class Outgoing(NamedTuple):
    """A frame, and the call whose result it completes."""

    slot: int
    body: FromDevice
    call: int | None = None


class ResultQueue:
    """The frames that a device has queued for one connection."""

    def __init__(self) -> None:
        self._frames: FrameScheduler[Outgoing, tuple[int, int]] = FrameScheduler(CHUNK_BYTES)
        #: The call ids of chunked results, by slot and tag.
        self._calls: dict[tuple[int, int], int] = {}
        #: Large replayed results. They all use tag 0, so only one can be in transit at a time.
        self._replays: deque[tuple[int, Result]] = deque()
        #: The slot of the replayed result that is in transit.
        self._replaying: int | None = None
        #: The chunked results that a pending `AckRequest` is waiting for, other than `_replays`.
        self._before_ack_request: set[tuple[int, int]] | None = None

    def __len__(self) -> int:
        """Returns the number of queued frames and large results."""
        return len(self._frames) + len(self._replays)

    @property
    def has_parts(self) -> bool:
        """True if a part of a large result is ready to send."""
        return self._frames.has_parts

    def set_chunk_bytes(self, size: int) -> None:
        """Sets the maximum chunk size."""
        self._frames.chunk_bytes = size

    def set_window(self, size: int) -> None:
        """Sets the total initial credit, in bytes, for results that are queued after this call."""
        self._frames.window = size

    def push(self, slot: int, body: FromDevice) -> None:
        """Queues a small frame."""
        self._frames.push_small(Outgoing(slot, body))

    def push_first(self, slot: int, body: FromDevice) -> None:
        """Queues a control frame, which is sent before other frames."""
        self._frames.push_control(Outgoing(slot, body))

    def push_result(self, slot: int, call: int | None, result: Result) -> None:
        """Queues a result. A large one is sent as a `Result` with the total length, followed by chunks."""
        if len(result.payload) <= self._frames.chunk_bytes:
            self._frames.push_small(Outgoing(slot, result, call))
        elif result.tag == 0:
            self._replays.append((slot, result))
            self._next_replay()
        else:
            if call is not None:
                self._calls[slot, result.tag] = call
            self._push_long(slot, result)

    def request_ack(self) -> None:
        """Queues an `AckRequest` behind all results that are queued now."""
        self._before_ack_request = self._frames.payloads()
        self._release_ack_request()

    def add_credit(self, slot: int, tag: int, amount: int) -> None:
        """Adds credit that the node has granted for a result."""
        self._frames.add_credit((slot, tag), amount)

    def cancel(self, slot: int, tag: int) -> None:
        """Replaces the unsent part of a large result, if there is one, with `Cancelled`."""
        if self._frames.drop(lambda key: key == (slot, tag)):
            self._frames.push_small(Outgoing(slot, Cancelled(tag, executed=True), self._calls.pop((slot, tag), None)))
            self._transfer_ended((slot, tag))

    def discard(self, slot: int) -> None:
        """Discards the large results of an ended session, because the next session in `slot` reuses its tags."""
        self._frames.drop(lambda key: key[0] == slot)
        self._calls = {key: call for key, call in self._calls.items() if key[0] != slot}
        self._replays = deque(replay for replay in self._replays if replay[0] != slot)
        if self._replaying == slot:
            self._replaying = None
        self._next_replay()
        if self._before_ack_request is not None:
            self._before_ack_request = {key for key in self._before_ack_request if key[0] != slot}
            self._release_ack_request()

    def pop(self, chunk_limit: int | None = None) -> Outgoing | None:
        """Removes and returns the next frame, or None if nothing can be sent. See `FrameScheduler.pop`."""
        frame = self._frames.pop(chunk_limit)
        if not isinstance(frame, Part):
            return frame
        slot, tag = frame.key
        call = self._calls.pop(frame.key, None) if frame.last else None
        if frame.last and tag == 0:
            self._replaying = None
            self._next_replay()
        if frame.last:
            self._transfer_ended(frame.key)
        return Outgoing(slot, Chunk(tag, frame.data, frame.last), call)

    def _transfer_ended(self, key: tuple[int, int]) -> None:
        if self._before_ack_request is not None:
            self._before_ack_request.discard(key)
            self._release_ack_request()

    def _release_ack_request(self) -> None:
        if not self._before_ack_request and self._replaying is None:
            self._before_ack_request = None
            self.push(0, AckRequest())

    def _next_replay(self) -> None:
        if self._replaying is None and self._replays:
            self._replaying, result = self._replays.popleft()
            self._push_long(self._replaying, result)

    def _push_long(self, slot: int, result: Result) -> None:
        cut = min(self._frames.chunk_bytes, FIRST_PART_BYTES)
        first = dataclasses.replace(result, payload=result.payload[:cut])
        rest = memoryview(result.payload)[cut:]
        self._frames.push_large((slot, result.tag), Outgoing(slot, first), rest, use_window=result.tag != 0)
