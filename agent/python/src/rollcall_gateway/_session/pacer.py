"""Limits the large results in transit on one connection to little more than its link holds.

`TCP_NOTSENT_LOWAT` keeps the socket's queue short, but TCP still fills the queue of a slow link. The
device therefore sends probes, which are `AckRequest` frames, between chunks. Each `Ack` shows how much has
arrived, and when. The limit is chosen so that a probe waits in queues for only a short time. The node's
clock separates that time from the wait of the `Ack`, which a large call can cause.

Like TCP's congestion window, the limit starts small. The first `Ack` frames measure the rate, so the limit
stays ahead of TCP's slow start.

A late `Ack` can also mean that the round trip has grown. To find out, the pacer lets the link drain, and
sends a probe that has nothing ahead of it.

Times are in milliseconds, like the node's clock. `proto/session/scripts/pacer.txt` specifies the behaviour.
"""

from __future__ import annotations

import math
from collections import deque
from typing import NamedTuple

from .messages import AckRequest, Chunk, Result
from .result_queue import Outgoing, ResultQueue

#: How long data may wait in queues, in addition to the allowance for TCP's slow start.
QUEUE_DELAY = 500
#: TCP's slow start keeps data in the socket's queue for this many round trips.
SLOW_START_ROUND_TRIPS = 3
MAX_SLOW_START_DELAY = 3_000
#: About what TCP sends in its first two round trips. It takes 8 s at 32 kbit/s.
INITIAL_LIMIT = 32 * 1024
MIN_LIMIT = 16 * 1024
MAX_LIMIT = 64 * 1024 * 1024
#: The limit starts again after a pause of this length, in which the link may have changed.
RESTART_DELAY = 20_000
#: The data between two probes is sent together, so fewer probes would mostly measure its own queue.
PROBES_PER_LIMIT = 16
MIN_PROBE_SPACING = 4 * 1024
MAX_PROBE_SPACING = 1024 * 1024
MAX_PROBE_INTERVAL = 250
MAX_PROBES = 256
MEASUREMENT_INTERVAL = 1_000
#: Draining leaves the link idle for one round trip, so it happens at most once in this many.
ROUND_TRIPS_PER_DRAIN = 30
#: Jitter hides a transmission time that is shorter than the delay divided by this.
RESOLUTION = 16


class _Probe(NamedTuple):
    at: float
    burst_at: float
    sent: int
    in_transit: int
    chunks_received: int


class Pacer:
    """Decides when one connection may send the parts of large results."""

    def __init__(self) -> None:
        #: For each pending `AckRequest`, oldest first: True if it is a probe.
        self._requests: deque[bool] = deque()
        self._probes: deque[_Probe] = deque()
        self._limit = INITIAL_LIMIT
        self._sent = 0
        self._probed = 0
        self._delivered = 0
        self._chunks_received = 0
        self._round_trip = math.inf
        #: The shortest time to the node since the latest measurement, plus the offset between the clocks.
        self._one_way = math.inf
        self._is_draining = False
        self._probed_at = -math.inf
        #: When the latest measurement of the round trip began.
        self._measured_at = -math.inf
        #: When data was sent on an empty link, until the first of it has been delivered.
        self._burst_at = -math.inf
        self._acknowledged_at = -math.inf

    @property
    def has_unprobed_parts(self) -> bool:
        """True if `pop` may have a probe to send, even if the queue is empty."""
        return self._sent > self._probed

    def pop(self, queue: ResultQueue, now: float) -> Outgoing | None:
        """Returns a probe or the next frame of `queue`, or None if nothing can be sent."""
        chunk_limit = self._chunk_limit(now) if queue.has_parts else 0
        if self._is_probe_due(queue, chunk_limit, now):
            self._add_probe(now)
            return Outgoing(0, AckRequest())
        frame = queue.pop(chunk_limit)
        body = frame.body if frame else None
        if isinstance(body, Chunk):
            self._add_part(len(body.data), now)
        elif isinstance(body, Result) and len(body.payload) < body.payload_bytes:
            self._add_part(len(body.payload), now)
        elif isinstance(body, AckRequest):
            self._requests.append(False)
        return frame

    def call_chunk_received(self) -> None:
        """Records that a large call is arriving, behind which an `Ack` may wait."""
        self._chunks_received += 1

    def acknowledge(self, clock: float, now: float) -> bool:
        """Handles an `Ack` with the node's `clock`. Returns True if it responds to a probe."""
        if not self._requests or not self._requests.popleft():
            return False
        probe = self._probes.popleft()
        self._delivered, self._acknowledged_at = probe.sent, now
        delay, one_way = max(now - probe.at, 1), clock - probe.at
        self._one_way = min(self._one_way, one_way) if probe.in_transit else one_way
        queued = min(one_way - self._one_way, delay)
        is_measurement = not probe.in_transit and not self._is_behind_call(probe)
        self._round_trip = delay if is_measurement else min(self._round_trip, delay - queued)
        if probe.in_transit:
            self._burst_at = -math.inf
            self._adjust_limit(probe, delay, queued, now)
        self._is_draining &= self._sent > self._delivered
        return True

    def _adjust_limit(self, probe: _Probe, delay: float, queued: float, now: float) -> None:
        allowed, unqueued = self._allowed_delay, delay - queued
        # A burst leaves the link idle until its `Ack` frames arrive, which is not transmission time.
        transmission = min(max(probe.at - probe.burst_at + queued, delay / RESOLUTION), delay)
        estimate = int(probe.in_transit * ((unqueued + allowed) / transmission))
        if queued < allowed / 4:
            # The estimate grows slowly if an `Ack` takes long, so the limit doubles while there is no queue.
            estimate = max(estimate, 2 * probe.in_transit)
        # A timely `Ack` never lowers the limit, because the device may have had little to send.
        self._limit = min(max(estimate, MIN_LIMIT if queued > allowed else self._limit), MAX_LIMIT)
        # A slight delay is usual on a full link, and a lower limit removes it.
        is_unexplained = queued > allowed and (queued > 1.5 * allowed or estimate < MIN_LIMIT)
        idle_time = unqueued if self._is_behind_call(probe) else self._round_trip
        self._is_draining |= is_unexplained and now >= self._measured_at + ROUND_TRIPS_PER_DRAIN * idle_time

    def _is_behind_call(self, probe: _Probe) -> bool:
        return self._chunks_received > probe.chunks_received

    def _is_probe_due(self, queue: ResultQueue, chunk_limit: int, now: float) -> bool:
        unprobed = self._sent - self._probed
        if not unprobed:
            return queue.has_parts and not self._probes and now >= self._measured_at + MEASUREMENT_INTERVAL
        is_due = unprobed >= chunk_limit or now >= self._probed_at + MAX_PROBE_INTERVAL
        return is_due and len(self._probes) < MAX_PROBES

    def _chunk_limit(self, now: float) -> int:
        """Returns the maximum size of the next chunk, which is also the spacing of probes, or 0 to wait."""
        # If an `Ack` is overdue, the link may have become much slower.
        is_overdue = bool(self._probes) and self._is_overdue(self._probes[0], now)
        is_full = self._sent - self._delivered >= (MIN_LIMIT if is_overdue else self._limit)
        spacing = min(max(self._limit // PROBES_PER_LIMIT, MIN_PROBE_SPACING), MAX_PROBE_SPACING)
        return 0 if is_full or self._is_draining else spacing

    def _is_overdue(self, probe: _Probe, now: float) -> bool:
        return now > probe.at + self._round_trip + self._allowed_delay and not self._is_behind_call(probe)

    def _add_part(self, size: int, now: float) -> None:
        if self._sent == self._delivered:
            self._burst_at = now
        self._sent += size

    def _add_probe(self, now: float) -> None:
        in_transit = self._sent - self._delivered
        if not in_transit:
            self._measured_at = now
            if now >= self._acknowledged_at + RESTART_DELAY:
                self._limit = min(self._limit, INITIAL_LIMIT)
        self._probed, self._probed_at = self._sent, now
        self._requests.append(True)
        self._probes.append(_Probe(now, self._burst_at, self._sent, in_transit, self._chunks_received))

    @property
    def _allowed_delay(self) -> float:
        """How long a probe may wait in queues on its way to the node."""
        return QUEUE_DELAY + min(SLOW_START_ROUND_TRIPS * self._round_trip, MAX_SLOW_START_DELAY)
