"""The stream table: buffers the output of streamed replies, and serves the requests that read it.

A stream begins when a handler produces its first piece for a caller that asked for one. The call leaves the call table
at that point, and the stream takes over its unit of capacity until it is closed and its handler has stopped.

Stream requests never enter the call table. They are not listed in `Attach` and their results are not replayed, because
the caller repeats them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

from .._session.limits import STREAM_IDLE, STREAM_OPENING_BYTES, STREAM_WINDOW_BYTES
from .._session.messages import Call, HandlerError, Result
from .._session.stream import STREAM_ACTION_KEY, STREAM_INSPECT_KEY, STREAM_KEY, parse_control
from .._session.stream_buffer import StreamBuffer, StreamFailure, StreamReply, StreamStatus
from . import limits
from .admission import Route
from .entry import Caller, cancelled
from .events import Abort, Effect, Failed, Reply, SendResult, SetCapacity

_DONE = StreamStatus("done")
_GONE = StreamStatus("gone")


@dataclass(eq=False)
class _Stream:
    stream_id: str
    call_id: int
    action: str
    #: The opening call, for which a `Cancel` may cross the reply.
    opener: Caller
    expires: float
    buffer: StreamBuffer[Caller] = field(default_factory=lambda: StreamBuffer(STREAM_WINDOW_BYTES))


class StreamTable:
    """The streams of a device."""

    def __init__(self, report: Callable[[int], Iterable[Effect]]) -> None:
        #: Returns the effects that announce a new number of streams to the nodes.
        self._report = report
        #: The streams that accept requests, by stream id.
        self._open: dict[str, _Stream] = {}
        #: The streams whose handlers are running, by call id.
        self._running: dict[int, _Stream] = {}
        #: The number of streams in either table. Each uses one unit of capacity.
        self.count = 0
        #: When `expire` must be called next.
        self.wake_at: float | None = None

    def is_running(self, call_id: int) -> bool:
        """Returns True if the handler of `call_id` writes to a stream."""
        return call_id in self._running

    def owed_on(self, connection: int) -> bool:
        """Returns True if a read from `connection` is being held."""
        reads = (read for stream in self._open.values() for read in stream.buffer.held_reads())
        return any(_is_on(read, connection) for read in reads)

    def open(self, stream_id: str, call_id: int, action: str, opener: Caller, now: float) -> Iterator[Effect]:
        """Opens a stream for a running call. It replaces an open stream with the same id."""
        if stream_id in self._open:
            yield from self.close(stream_id)
        stream = _Stream(stream_id, call_id, action, opener, now + STREAM_IDLE)
        self._open[stream_id] = self._running[call_id] = stream
        self._schedule(stream)
        self.count += 1
        yield from self._report(self.count)

    def opening_reply(self, call_id: int, first: Reply, max_payload: int) -> Reply:
        """Buffers the first output of a stream, and returns the reply to its opening call."""
        stream = self._running[call_id]
        stream.buffer.push(first.payload)
        payload = stream.buffer.take(min(STREAM_OPENING_BYTES, max_payload))
        return Reply(payload, first.content_type, {**first.metadata, STREAM_KEY: f"more {stream.stream_id}"})

    def push(self, call_id: int, data: bytes | bytearray, now: float) -> Iterator[Effect]:
        """Buffers further output of a handler."""
        stream = self._running[call_id]
        stream.buffer.push(data)
        yield from _send(stream.buffer.replies(now))
        yield SetCapacity(call_id, stream.buffer.capacity)

    def finished(self, call_id: int, outcome: Reply | Failed | None, now: float) -> Iterator[Effect]:
        """Ends the output of a stream. Only a `Reply` ends it successfully."""
        stream = self._running.pop(call_id)
        if self._open.get(stream.stream_id) is not stream:
            yield from self._release()
            return
        outcome = outcome or Failed("the handler was stopped")
        if isinstance(outcome, Failed):
            # The caller has received output, so a rejection becomes an ordinary error.
            stream.buffer.end(outcome.message, outcome.code)
        else:
            stream.buffer.end(None)
        yield from _send(stream.buffer.replies(now))

    def request(self, route: Route, call: Call, max_payload: int, now: float) -> Iterator[Effect]:
        """Serves a call of the action `rollcall.stream`."""
        caller = Caller(route, call.token, call.epoch)
        control = parse_control(call.metadata.get(STREAM_KEY, ""))
        if control is None or control.verb not in ("read", "write", "keep", "close"):
            yield from _send([(caller, StreamFailure("the stream request is malformed"))])
            return
        stream = self._open.get(control.stream_id)
        if stream is None or stream.action != call.metadata.get(STREAM_ACTION_KEY):
            yield from _send([(caller, _GONE)])
            return
        if STREAM_INSPECT_KEY not in call.metadata:
            stream.expires = now + STREAM_IDLE
        if control.verb == "read":
            part, received, max_bytes = control.numbers
            yield from _send(
                stream.buffer.read(caller, part, received, min(max_bytes, max_payload), call.remaining, now)
            )
            yield SetCapacity(stream.call_id, stream.buffer.capacity)
            self._schedule(stream)
        elif control.verb == "write":
            yield from _send([(caller, StreamFailure("the stream is not a tunnel, so it accepts no input"))])
        else:
            # Report the free capacity first, so that the caller's next call is not refused.
            if control.verb == "close":
                yield from self._close(stream)
            yield from _send([(caller, _DONE)])

    def cancel(self, caller: Route | bytes) -> Iterator[Effect]:
        """Handles a `Cancel` for an opening call or a held read. `caller` is a route or a call token."""
        for stream in list(self._open.values()):
            if caller in (stream.opener.route, stream.opener.token):
                yield from self._close(stream)
            for read in stream.buffer.remove_reads(lambda read: read.route == caller):
                yield from cancelled(read, None)

    def connection_lost(self, connection: int) -> None:
        """Drops the reads from a connection or session that has ended. The next session reuses its tags."""
        for stream in self._open.values():
            stream.buffer.remove_reads(lambda read: _is_on(read, connection))
            if _is_on(stream.opener, connection):
                stream.opener.route = None

    def expire(self, now: float) -> Iterator[Effect]:
        """Replies to the reads that have waited long enough, and closes idle streams."""
        if self.wake_at is None or now < self.wake_at:
            return
        self.wake_at = None
        for stream in list(self._open.values()):
            if stream.expires <= now:
                yield from self._close(stream)
            else:
                yield from _send(stream.buffer.replies(now))
                self._schedule(stream, not_before=now + limits.STREAM_TIMER_RESOLUTION)

    def close_all(self) -> Iterator[Effect]:
        """Closes all streams and aborts their handlers."""
        for stream in list(self._open.values()):
            yield from self._close(stream)

    def close(self, stream_id: str) -> Iterator[Effect]:
        """Closes an open stream and aborts its handler."""
        return self._close(self._open[stream_id])

    def _close(self, stream: _Stream) -> Iterator[Effect]:
        del self._open[stream.stream_id]
        yield from _send((read, _GONE) for read in stream.buffer.remove_reads(lambda _: True))
        if stream.call_id in self._running:
            yield Abort(stream.call_id)
        else:
            yield from self._release()

    def _release(self) -> Iterable[Effect]:
        self.count -= 1
        return self._report(self.count)

    def _schedule(self, stream: _Stream, not_before: float = 0.0) -> None:
        due = max(stream.buffer.wake_at() or stream.expires, not_before)
        if self.wake_at is None or due < self.wake_at:
            self.wake_at = due


def _is_on(caller: Caller, connection: int) -> bool:
    return caller.route is not None and caller.route.connection == connection


def _send(replies: Iterable[tuple[Caller, StreamReply]]) -> Iterator[Effect]:
    for caller, reply in replies:
        if isinstance(reply, StreamFailure):
            result = Result(error=HandlerError(reply.message, reply.code))
        else:
            metadata = {STREAM_KEY: reply.status}
            result = Result(payload=reply.payload, payload_bytes=len(reply.payload), metadata=metadata)
        if caller.route:
            yield SendResult(caller.route.connection, None, caller.answer(result))
