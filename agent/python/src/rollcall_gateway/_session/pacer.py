"""Holds large results back while they queue in the network.

`TCP_NOTSENT_LOWAT` keeps the socket's queue short, but TCP still fills the queue of a slow link, which
can hold seconds of data. The device therefore sends probes, which are `AckRequest` frames, between
chunks. While an `Ack` is late, and on a link that has proved slow, it sends only enough to keep the link busy.

A late `Ack` can also mean that the round trip has grown. To find out, the pacer occasionally lets a slow
link drain, and sends a probe that has nothing ahead of it. Durations are in seconds.
"""

from __future__ import annotations

import math
from collections import deque
from typing import NamedTuple

from .messages import AckRequest, Chunk, Result
from .result_queue import Outgoing, ResultQueue

PROBE_INTERVAL = 0.25
MAX_PROBES = 64
#: An `Ack` is late after this time and `ROUND_TRIPS`.
QUEUE_DELAY = 0.5
#: TCP's slow start needs this many round trips to empty the socket's queue.
ROUND_TRIPS = 4
#: The unacknowledged bytes that keep a slow link busy. A link is slow from a late `Ack` that shows it
#: cannot deliver twice as much in time, until it has delivered this much in time.
SLOW_LIMIT = 64 * 1024
SLOW_CHUNK_BYTES = 8 * 1024
#: The round trip is measured anew once the link has been idle or slow for this long.
MEASUREMENT_INTERVAL = 20.0


class _Request(NamedTuple):
    at: float
    sent: int
    in_transit: int
    is_probe: bool
    is_measurement: bool


class Pacer:
    """Decides when one connection may send the parts of large results."""

    def __init__(self) -> None:
        #: The pending `AckRequest` frames, oldest first.
        self._requests: deque[_Request] = deque()
        self._sent = 0
        self._delivered = 0
        self._round_trip = math.inf
        self._is_slow = False
        self._needs_probe = False
        self._probe_at = -math.inf
        self._measure_at = -math.inf
        self._call_chunk_at = -math.inf

    def pop(self, queue: ResultQueue, now: float) -> Outgoing | None:
        """Returns a probe or the next frame of `queue`, or None if nothing can be sent."""
        chunk_limit = self._chunk_limit(now) if queue.has_parts else None
        if queue.has_parts and len(self._requests) < MAX_PROBES:
            is_measurement = not self._requests and now >= self._measure_at
            probed = self._requests[-1].sent if self._requests else self._delivered
            if is_measurement or self._needs_probe or (chunk_limit is not None and self._sent > probed):
                self._add_request(now, is_probe=True, is_measurement=is_measurement)
                return Outgoing(0, AckRequest())
        frame = queue.pop(chunk_limit)
        body = frame.body if frame else None
        if isinstance(body, Chunk):
            self._add_part(len(body.data), now)
        elif isinstance(body, Result) and len(body.payload) < body.payload_bytes:
            self._add_part(len(body.payload), now)
        elif isinstance(body, AckRequest):
            self._add_request(now, is_probe=False, is_measurement=False)
        return frame

    def call_chunk_received(self, now: float) -> None:
        """Records that a large call is arriving. An `Ack` that waits behind it is not late."""
        self._call_chunk_at = now

    def acknowledge(self, now: float) -> bool:
        """Handles an `Ack`. Returns True if it responds to a probe, and needs no other handling."""
        if not self._requests:
            return False
        request = self._requests.popleft()
        self._delivered = request.sent
        delay = now - request.at
        self._round_trip = delay if request.is_measurement else min(self._round_trip, delay)
        if self._is_late(request.at, now):
            self._is_slow = request.in_transit * self._max_delay < 2 * SLOW_LIMIT * delay
        elif request.in_transit >= SLOW_LIMIT:
            self._is_slow = False
        return request.is_probe

    def _add_part(self, size: int, now: float) -> None:
        self._sent += size
        if now >= self._probe_at:
            self._needs_probe, self._probe_at = True, now + PROBE_INTERVAL
        if not self._is_slow:
            self._measure_at = now + MEASUREMENT_INTERVAL

    def _add_request(self, now: float, *, is_probe: bool, is_measurement: bool) -> None:
        self._needs_probe = False
        if is_measurement:
            self._measure_at = now + MEASUREMENT_INTERVAL
        self._requests.append(_Request(now, self._sent, self._sent - self._delivered, is_probe, is_measurement))

    @property
    def _max_delay(self) -> float:
        return QUEUE_DELAY + ROUND_TRIPS * self._round_trip

    def _is_late(self, sent_at: float, now: float) -> bool:
        return now - max(sent_at, self._call_chunk_at) > self._max_delay

    def _chunk_limit(self, now: float) -> int | None:
        # On a slow link, only an arriving call lifts the limit.
        since = -math.inf if self._is_slow else self._requests[0].at if self._requests else now
        if not self._is_late(since, now):
            return None
        is_draining = now >= self._measure_at
        return 0 if is_draining or self._sent - self._delivered > SLOW_LIMIT else SLOW_CHUNK_BYTES
