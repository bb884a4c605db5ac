"""Reads a streamed reply, as "Writing a reader" in `docs/reference/streams.md` describes.

Like `Nodes.run`, the methods of `ReplyReader` are generators that perform no I/O. One read is in flight at a time, and
only when the program asks for more, so the reader buffers one part. Stream requests stay with one node until it fails.
They are retried for as long as the device keeps the stream, outside the retry budget of ordinary calls.
"""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import replace
from typing import cast

from .._metadata import Metadata
from .._random import RANDOM
from .._session.limits import STREAM_IDLE, STREAM_PART_BYTES
from .._session.stream import STREAM_KEY, parse_control
from ..errors import CallError, Executed
from . import limits
from .attempts import BACKOFF, Broken, Exchange, Nodes, Pause, Steps, whole
from .call import Answer, CallOptions, CallRequest, Invocation
from .http1 import Response

#: The reasons for which repeating a stream request cannot help.
_FINAL_REASONS = (
    *("DEVICE_ERROR", "REJECTED", "DEVICE_DISABLED", "ACTION_UNKNOWN", "PERMISSION_DENIED", "UNAUTHENTICATED"),
    "INVALID_ARGUMENT",
)


class ReplyReader:
    """The caller's end of a stream. `keep` and `close` may run concurrently with a read, also in another thread."""

    def __init__(self, nodes: Nodes, call: Invocation) -> None:
        self._nodes = nodes
        self._node = 0
        #: The opening call, and then the template for stream requests.
        self._call = call
        #: The opening reply, without its payload.
        self.head: Answer | None = None
        #: None unless the device has opened a stream.
        self.stream_id: str | None = None
        self._unread = bytearray()
        self._received = 0
        self._part_bytes = limits.REPLY_PART_BYTES
        self._last_request = 0.0
        #: The latest time at which the device is known to have been connected.
        self._alive_at = 0.0
        self._is_reading = False
        self._is_complete = False
        #: Raised after the bytes that have arrived, unless they are the complete reply.
        self._error: CallError | None = None

    @property
    def is_over(self) -> bool:
        """True if the stream was cut or cancelled, or its last part has arrived."""
        return self._error is not None or self._is_complete

    def keep_delay(self) -> float:
        """Returns the seconds until `keep` is due."""
        return max(self._last_request + limits.REPLY_KEEP_INTERVAL - time.monotonic(), 0)

    def cancel(self) -> None:
        """Makes further reads fail. Does not block."""
        self._error = self._error or self._cut("the stream was closed before its end", "CANCELLED", "canceled")

    def open(self) -> Steps[None]:
        """Makes the opening call, which is retried like any other."""
        if self._error:
            raise self._error
        steps = self._nodes.run(self._request("open"))
        step = next(steps)
        try:
            while True:
                if isinstance(step, Exchange):
                    self._node = step.node
                step = steps.send((yield step))
        except StopIteration as done:
            answer: Answer = done.value
        metadata = Metadata(answer.metadata)
        status = metadata.pop(STREAM_KEY, "")
        self.head = replace(answer, payload=b"", metadata=metadata)
        self._unread += answer.payload
        # An older device may echo the call's metadata, so other values do not indicate a stream.
        if not status.startswith("more"):
            self._is_complete = True
        elif control := parse_control(status):
            self.stream_id = control.stream_id
        else:
            self._error = self._cut(f"the opening reply has the malformed status {status!r}")
        self._last_request = time.monotonic()
        given = self._call.options or CallOptions()
        options = CallOptions(
            device=answer.device_id,
            request_id=answer.request_id,
            # A node whose registry lags might not know the action yet.
            min_index=answer.index or None,
            namespace=given.namespace,
            # Rules can test these two.
            affinity_key=given.affinity_key,
            metadata=given.metadata,
        )
        self._call = replace(self._call, payload=b"", options=options)

    def read(self) -> Steps[bytes | None]:
        """Returns the next bytes, or None at the end of the reply."""
        while not self._unread:
            if not (yield from self._receive()):
                return None
        return self._take(len(self._unread))

    def read_line(self) -> Steps[bytes | None]:
        """Returns the next line without its line ending, or None at the end of the reply."""
        searched = 0
        while (end := self._unread.find(b"\n", searched)) < 0:
            searched = len(self._unread)
            if searched > limits.BODY_BYTES:
                raise ValueError(f"a line of the reply exceeds {limits.BODY_BYTES} bytes; iterate over its bytes")
            if not (yield from self._receive()):
                return self._take(searched) or None
        return self._take(end + 1)[:-1].removesuffix(b"\r")

    def keep(self) -> Steps[None]:
        """Keeps the stream open if no request was made recently. A failure is raised by the next read."""
        if self.keep_delay() == 0:
            with suppress(CallError):
                yield from self._send(
                    f"keep {self.stream_id}", limits.REPLY_KEEP_TIMEOUT, limits.REPLY_SLOW_KEEP_TIMEOUT
                )

    def close(self) -> Steps[None]:
        """Closes the stream at the device. If that fails, the device lets the stream expire."""
        deadline = time.monotonic() + limits.REPLY_CLOSE_TIMEOUT
        # The usual cause of a failure is a node that has stopped since the previous request.
        for _ in range(limits.ATTEMPTS):
            left = deadline - time.monotonic()
            if left <= 0 or isinstance((yield from self._attempt(f"close {self.stream_id}", left)), Answer):
                return

    def _take(self, size: int) -> bytes:
        data = bytes(self._unread[:size])
        del self._unread[:size]
        return data

    def _receive(self) -> Steps[bool]:
        """Appends the next part to `_unread`, if the device has one. Returns False at the end of the reply."""
        if self._is_complete:
            return False
        if self._is_reading:
            raise RuntimeError("the stream is already being read by another thread or task")
        self._is_reading = True
        started = time.monotonic()
        try:
            control = f"read {self.stream_id} {self._received} {self._received} {self._part_bytes}"
            answer = yield from self._send(control, limits.REPLY_READ_TIMEOUT, limits.REPLY_SLOW_READ_TIMEOUT)
        finally:
            self._is_reading = False
        status = answer.metadata.get(STREAM_KEY)
        if status in ("data", "last"):
            self._unread += answer.payload
            self._received += 1
            self._is_complete = status == "last"
            self._adjust_part_bytes(len(answer.payload), time.monotonic() - started)
        elif status != "wait":
            self._error = self._cut(f"the reply to a read has the unexpected status {status!r}")
        return True

    def _adjust_part_bytes(self, size: int, seconds: float) -> None:
        """Aims at one second per part. The time for a smaller part measures the handler rather than the network."""
        if size >= self._part_bytes:
            target = min(int(size / max(seconds, 0.25)), STREAM_PART_BYTES)
            self._part_bytes = max(target, limits.REPLY_PART_BYTES_MIN)

    def _send(self, control: str, timeout: float, slow_timeout: float) -> Steps[Answer]:
        """Repeats a stream request until the device replies, with `slow_timeout` if its network is congested.

        Raises:
            Executed: The stream was cut or cancelled.
        """
        first_sent = time.monotonic()
        failures = 0
        while self._error is None:
            sent = time.monotonic()
            result = yield from self._attempt(control, timeout)
            if self._error:
                break
            if isinstance(result, Answer):
                self._alive_at = time.monotonic()
                if result.metadata.get(STREAM_KEY) != "gone":
                    return result
                self._error = self._cut("the device has stopped, restarted or closed the stream")
            elif result.reason in _FINAL_REASONS:
                self._error = self._cut(result.message, result.reason, result.code, result.node, result.error_code)
            elif result.reason == "DEADLINE" and result.stage in ("write", "device"):
                # A node accepts a request only while bytes from the device keep arriving.
                self._alive_at = max(self._alive_at, sent)
                timeout = slow_timeout
            elif time.monotonic() >= max(first_sent, self._alive_at) + STREAM_IDLE:
                self._error = self._cut(f"the device was unreachable for {STREAM_IDLE:g} s: {result}")
            else:
                yield Pause(BACKOFF.pause(failures, RANDOM.random()))
                failures += 1
        raise self._error

    def _attempt(self, control: str, timeout: float) -> Steps[Answer | CallError]:
        """Sends a stream request once, and moves to another node if it fails."""
        request = self._request(control)
        node = self._node
        self._last_request = time.monotonic()
        result = yield Exchange(request, node, min(timeout / 2, limits.CONNECT_TIMEOUT), timeout)
        try:
            return request.read(whole(cast("Response | Broken", result)))
        except CallError as error:
            self._node = self._nodes.next(node)
            # No node has rejected the request. In particular, a token function may work next time.
            return CallError(result.message) if isinstance(result, Broken) else error

    def _request(self, control: str) -> CallRequest:
        options = self._call.options or CallOptions()
        options = options._replace(metadata={**(options.metadata or {}), STREAM_KEY: control})
        return CallRequest.of(replace(self._call, options=options), accept_gzip=False)

    def _cut(
        self,
        message: str,
        reason: str = "DEVICE_LOST",
        code: str = "aborted",
        node: str | None = None,
        error_code: str | None = None,
    ) -> Executed:
        device_id = self.head.device_id if self.head else None
        return Executed(message, reason=reason, code=code, device_id=device_id, node=node, error_code=error_code)


class ReplyHead:
    """The properties of a streamed reply that are known once it is open."""

    _reader: ReplyReader

    @property
    def content_type(self) -> str:
        """The media type of the reply; empty if the device did not set one."""
        return self._head.content_type

    @property
    def metadata(self) -> dict[str, str]:
        """The metadata that the handler attached to the reply."""
        return self._head.metadata

    @property
    def device_id(self) -> str:
        """The device that replies."""
        return self._head.device_id

    @property
    def request_id(self) -> str:
        """The caller's request id, or a generated one."""
        return self._head.request_id

    @property
    def _head(self) -> Answer:
        if self._reader.head is None:
            raise RuntimeError("the stream is not open yet; use `async with` or `await` first")
        return self._reader.head
