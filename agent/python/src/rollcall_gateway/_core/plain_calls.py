"""A lightweight table for the most common kind of call.

A call is *plain* if it arrives whole, is not idempotent, does not ask for a stream, and is admitted while the device is
attached on its only connection. Such a call needs no deduplication, no reassembly and no change to any connection, so
the driver can start and finish it without the effects and bookkeeping of `Core.handle`.

Before `Core.handle` processes any other input, it moves the running plain calls into the full call table. Cancellation,
reconnection and shutdown therefore never see a plain call.
"""

from __future__ import annotations

from collections import deque

from .._session.limits import CHUNK_BYTES
from .._session.messages import Call, Profile, Result
from .._session.stream import STREAM_KEY
from . import limits
from .admission import ANY_ACTION, BUILT_IN_ACTIONS, Route
from .calls import Calls
from .connection import Connection

#: The longest media type of a plain reply, in characters. It is far below the limit on a reply's headers.
_TYPE_LENGTH = 256


class PlainCalls:
    """The running plain calls, and the conditions for admitting more."""

    def __init__(self, calls: Calls) -> None:
        self._calls = calls
        #: The id, frame and arrival time of each call, by tag.
        self._running: dict[int, tuple[int, Call, float]] = {}
        #: The token, epoch, payload and media type of the newest sent replies.
        self._sent: deque[tuple[bytes, int, bytes, str]] = deque(maxlen=limits.SENT_RESULTS)
        #: The connection on which plain calls are admitted, or 0 if there is none.
        self.connection_id = 0
        self._connection = Connection("", last_received=0.0)
        self._profile: Profile | None = None
        self._actions: frozenset[str] = frozenset()
        self._newest = 0
        self._free = 0
        self._reply_bytes = CHUNK_BYTES

    def open(self, connection_id: int, connection: Connection, profile: Profile, newest: int) -> None:
        """Admits plain calls on a connection until the next `close`."""
        if profile is not self._profile:
            self._profile = profile
            self._actions = frozenset(profile.actions)
        self.connection_id = connection_id
        self._connection = connection
        self._newest = newest
        self._free = self._calls.free_capacity(profile)
        self._reply_bytes = min(connection.chunk_bytes, connection.max_payload, CHUNK_BYTES)

    def close(self) -> None:
        """Moves the running calls and the sent replies to the full table, and admits no more."""
        for call_id, call, arrived in self._running.values():
            self._calls.adopt(call_id, Route(self.connection_id, call.tag), call, arrived)
        self._running.clear()
        for token, epoch, payload, content_type in self._sent:
            result = Result(0, token, epoch, payload, len(payload), content_type)
            self._calls.keep_sent(self.connection_id, result)
        self._sent.clear()
        self.connection_id = 0

    def admit(self, connection_id: int, call: Call, now: float) -> int:
        """Admits a plain call and returns its id, or returns 0 if the call must go to `Core.handle`."""
        if (
            connection_id != self.connection_id
            or len(self._running) >= self._free
            or call.idempotent
            or call.report_start
            or call.epoch < self._newest
            or call.remaining == 0
            or not call.payload_bytes <= len(call.payload) <= self._connection.max_payload
            or call.action in BUILT_IN_ACTIONS
            or STREAM_KEY in call.metadata
            or not (call.action in self._actions or ANY_ACTION in self._actions)
            or call.tag in self._running
        ):
            return 0
        call_id = self._calls.reserve_id(connection_id, call.tag)
        if call_id:
            self._running[call.tag] = (call_id, call, now)
            self._connection.last_received = now
        return call_id

    def finish(self, call: Call, payload: bytes, content_type: str, now: float) -> bool:
        """Ends a plain call with a reply without metadata, which the driver must hand to the transport immediately.

        Returns False, and changes nothing, if the reply must go to `Core.handle` instead.
        """
        running = self._running.get(call.tag)
        size = len(payload)
        if running is None or running[1] is not call or size > self._reply_bytes or len(content_type) > _TYPE_LENGTH:
            return False
        del self._running[call.tag]
        self._calls.record_ended(call.token, now)
        self._sent.append((call.token, call.epoch, payload, content_type))
        return True
