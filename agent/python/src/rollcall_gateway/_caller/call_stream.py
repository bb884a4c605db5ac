"""One WebSocket that carries many calls (`GET /v1/calls`).

The calls of one turn of the event loop are sent as one message; a call on an otherwise empty stream is sent
immediately. One periodic timer serves all calls: it enforces their deadlines, pings a silent node, and closes an idle
stream. A *retired* stream takes no new calls, and closes when its pending calls have ended.
"""

from __future__ import annotations

import asyncio
import math
import time

from .._network import is_silent
from .._session.codec import MalformedFrame
from .._websocket.frames import BINARY, TEXT
from .._websocket.protocol import WebSocket
from ..errors import CallError, NotExecuted
from . import limits
from .attempts import DEADLINE, Broken, Declined
from .call import Answer, Invocation
from .failure import json_object
from .stream_codec import decode_results, encode_call, encode_cancel, encode_packet

StreamResult = Answer | CallError | Broken | Declined

SHUTTING_DOWN = "SHUTTING_DOWN"
_PING = b'{"ping":{}}'
#: Room for the fields that `encode_packet` puts around one call.
_PACKET_OVERHEAD = 16


class CallStream(WebSocket):
    """The calls in flight on one WebSocket. `ready` completes when the stream can take calls or has ended."""

    def __init__(self, authority: str, token: str | None, token_expiry: float, *, accept_gzip: bool) -> None:
        super().__init__(limits.BODY_BYTES)
        self.token = token
        #: True from the node's `ready` message until the stream is retired.
        self.is_open = False
        self.is_retired = False
        self._loop = asyncio.get_running_loop()
        self.ready: asyncio.Future[None] = self._loop.create_future()
        self._authority = authority
        self._token_expiry = token_expiry
        self._accept_gzip = accept_gzip
        #: The size limit for one encoded call, and for a batch.
        self._call_bytes = 0
        #: Each call's future and deadline, by tag. A cancelled call stays until the node has ended it.
        self._pending: dict[int, tuple[asyncio.Future[StreamResult], float]] = {}
        #: The tag of the newest call. Tags are never reused.
        self.last_tag = 0
        self._last_written_tag = 0
        #: Two parts for each frame: its head, and its payload, which is not copied until the flush.
        self._batch: list[bytes] = []
        self._batch_bytes = 0
        self._is_flush_scheduled = False
        self._timer: asyncio.TimerHandle | None = None
        #: When `_timer` is due.
        self._check_at = math.inf
        #: When `_timer` was set, on the wall clock, which also advances while the machine is suspended.
        self._scheduled_at = time.time()
        self._is_idle = True
        #: The time since which nothing has been received; None if data has arrived since the last
        #: check.
        self._silent_since: float | None = None
        self._pinged_at: float | None = None
        #: When the incomplete incoming message started to arrive; None between messages.
        self._incomplete_since: float | None = None

    def start(self, call: Invocation, timeout: float, deadline: float) -> asyncio.Future[StreamResult] | None:
        """Sends a call with the tag `last_tag`. Returns None if the call must go by HTTP instead."""
        pending = self._pending
        if not (self.is_open and self.is_writable) or len(pending) >= limits.STREAM_CALLS:
            return None
        if self._is_stale():
            self.retire()
            return None
        if self._may_be_dead():
            return None
        # The result would have to wait behind a message that is arriving slowly.
        if self._incomplete_since is not None and time.monotonic() - self._incomplete_since > limits.CONGESTED_AFTER:
            return None
        if timeout <= 0 or len(call.payload) > self._call_bytes:
            return None
        # An index beyond 64 bits would be a malformed message, and end the stream for all calls.
        if call.options and (call.options.min_index or 0) >> 64:
            return None
        # The node ends the stream when its token expires, which would leave the outcome unknown.
        if self._token_expiry != math.inf and time.time() + timeout + limits.TOKEN_MARGIN > self._token_expiry:
            return None
        tag = self.last_tag + 1
        head = encode_call(tag, call, timeout, accept_gzip=self._accept_gzip)
        size = len(head) + len(call.payload)
        if size > self._call_bytes:
            return None
        if self._batch_bytes + size > self._call_bytes:
            self._flush()
        self.last_tag = tag
        self._queue(head, call.payload, is_alone=not pending)
        future: asyncio.Future[StreamResult] = asyncio.Future(loop=self._loop)
        pending[tag] = (future, deadline)
        if self._is_idle:
            self._is_idle = False
            self._silent_since = None
            self._schedule_check(limits.STREAM_CHECK_INTERVAL)
        return future

    def _is_stale(self) -> bool:
        """Returns True if the stream has been unattended for so long that a middlebox may have dropped it."""
        return abs(time.time() - self._scheduled_at) > limits.IDLE_TIMEOUT

    def _may_be_dead(self) -> bool:
        """Returns True if the stream may have ended while the event loop was not running."""
        is_overdue = time.monotonic() > self._check_at + limits.STREAM_CHECK_INTERVAL
        if self._pending and not is_overdue:
            return False
        return not (self._transport and is_silent(self._transport.get_extra_info("socket")))

    def cancel(self, tag: int) -> None:
        """Cancels a call on the device, unless it has ended."""
        if tag in self._pending and not self._loop.is_closed():
            frame = encode_cancel(tag)
            if self._batch_bytes + len(frame) > self._call_bytes:
                self._flush()
            self._queue(frame, b"", is_alone=False)

    def retire(self) -> None:
        """Takes no new calls, and closes the stream once its pending calls have ended."""
        self.is_open = False
        self.is_retired = True
        if not self._pending:
            self.close()

    def close(self) -> None:
        """Closes the stream immediately, which cancels its calls."""
        self.send_close()
        self.abort()
        self.ended("was closed")

    def messages_received(self, messages: list[tuple[int, bytes]]) -> None:
        """Completes the calls whose results have arrived."""
        self._silent_since = None
        if not self._reader.is_mid_message:
            self._incomplete_since = None
        elif messages or self._incomplete_since is None:
            self._incomplete_since = time.monotonic()
        take = self._pending.pop
        try:
            for opcode, message in messages:
                if opcode != BINARY:
                    self._notice(json_object(message) or {})
                    continue
                result: StreamResult
                for tag, result in decode_results(message):
                    if type(result) is NotExecuted and result.reason == SHUTTING_DOWN:
                        self.is_retired = True
                        result = Declined(result)
                    entry = take(tag, None)
                    if entry and not entry[0].done():
                        entry[0].set_result(result)
        except MalformedFrame as error:
            self.fail(f"carried a malformed message: {error}")
        if self.is_retired:
            self.retire()

    def ended(self, why: str) -> None:
        """Fails the pending calls. Those that were written may have run."""
        self._end(Broken(f"the connection to {self._authority} {why}", was_sent=True))

    def _end(self, result: Broken | Declined) -> None:
        self.is_open = False
        self.is_retired = True
        if self._timer:
            self._timer.cancel()
        if not self.ready.done():
            self.ready.set_result(None)
        unsent = Declined(NotExecuted(f"the connection to {self._authority} has ended", code="unavailable"))
        for tag, (future, _) in self._pending.items():
            # The loop is closed if the program has abandoned it with calls pending.
            if not future.done() and not self._loop.is_closed():
                future.set_result(result if tag <= self._last_written_tag else unsent)
        self._pending.clear()
        self._batch.clear()

    def _notice(self, notice: dict[str, object]) -> None:
        """Handles a text message."""
        ready = notice.get("ready")
        error = notice.get("error")
        if isinstance(ready, dict) and not self.ready.done():
            message_bytes = ready.get("message_bytes")
            if not isinstance(message_bytes, int):
                raise MalformedFrame("the ready message has no message_bytes")
            self._call_bytes = min(message_bytes - _PACKET_OVERHEAD, limits.STREAM_CALL_BYTES)
            self.is_open = True
            self.ready.set_result(None)
            self._schedule_check(limits.IDLE_TIMEOUT)
        elif isinstance(error, dict):
            message = str(error.get("message", ""))
            if error.get("reason") == SHUTTING_DOWN and error.get("outcome") == NotExecuted.outcome:
                self._end(Declined(NotExecuted(message, reason=SHUTTING_DOWN, code="unavailable")))
            else:
                self.ended(f"was ended by the node: {error.get('reason') or error.get('code')}: {message}")

    def _queue(self, head: bytes, payload: bytes, *, is_alone: bool) -> None:
        self._batch += (head, payload)
        self._batch_bytes += len(head) + len(payload)
        if is_alone or self._batch_bytes >= limits.BATCH_BYTES or len(self._batch) >= 2 * limits.BATCH_FRAMES:
            self._flush()
        elif not self._is_flush_scheduled:
            self._is_flush_scheduled = True
            self._loop.call_soon(self._flush_scheduled)

    def _flush_scheduled(self) -> None:
        self._is_flush_scheduled = False
        self._flush()

    def _flush(self) -> None:
        if self._batch:
            self.frames.add(encode_packet(self._batch, self._batch_bytes))
            self._batch.clear()
            self._batch_bytes = 0
            if self.write():
                self._last_written_tag = self.last_tag

    def _schedule_check(self, delay: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer = self._loop.call_later(delay, self._check)
        self._check_at = time.monotonic() + delay
        self._scheduled_at = time.time()

    def _check(self) -> None:
        if self._is_idle:
            self.close()
            return
        self.is_retired |= self._is_stale()
        now = time.monotonic()
        self._expire(now)
        self._probe(now)
        self._is_idle = not self._pending
        self._schedule_check(limits.IDLE_TIMEOUT if self._is_idle else limits.STREAM_CHECK_INTERVAL)
        if self.is_retired:
            self.retire()

    def _expire(self, now: float) -> None:
        """Fails the calls that are past their deadline, but for which the node has sent no result."""
        overdue = now - limits.ANSWER_TIMEOUT + limits.STREAM_CHECK_INTERVAL
        for tag in [tag for tag, (_, deadline) in self._pending.items() if deadline <= overdue]:
            self.cancel(tag)
            future, _ = self._pending.pop(tag)
            self.is_retired = True
            if not future.done():
                message = f"timed out waiting for a response from {self._authority}"
                future.set_result(Broken(message, was_sent=True, reason=DEADLINE))

    def _probe(self, now: float) -> None:
        """Pings a silent node, and retires the stream if the silence continues."""
        if self._silent_since is None:
            self._silent_since = now
            self._pinged_at = None
        elif self._pinged_at is None:
            if now - self._silent_since >= limits.PING_AFTER:
                self._pinged_at = now
                self.frames.add(_PING, TEXT)
                self.write()
        elif now - self._pinged_at >= limits.PONG_TIMEOUT:
            self.is_retired = True
