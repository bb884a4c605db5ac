"""The messages of a call stream. `proto/rollcall/v1/invoke.proto` and `failure.proto` document their fields.

Keys are written as bytes: `field number << 3 | wire type`.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from .._metadata import Metadata
from .._session.codec import (
    MalformedFrame,
    cached_varint,
    data,
    datas,
    decode,
    delimited,
    encode_pair,
    encode_seconds,
    encode_uint,
    keys_of,
    message,
    pairs,
    read_varint,
    scan,
    seconds,
    text,
    uint,
    varint,
)
from ..errors import CallError, Executed, NotExecuted, PerhapsExecuted
from .call import Answer, CallOptions, Invocation, new_answer

#: The names of the gRPC status codes in HTTP responses, by number.
CODES = (
    *("ok", "canceled", "unknown", "invalid_argument", "deadline_exceeded", "not_found", "already_exists"),
    *("permission_denied", "resource_exhausted", "failed_precondition", "aborted", "out_of_range"),
    *("unimplemented", "internal", "unavailable", "data_loss", "unauthenticated"),
)
#: The names of the `Reason` values, by number.
REASONS = (
    *("UNSPECIFIED", "NO_DEVICE", "NOT_CONNECTED", "STALE_ROUTE", "HOLDER_UNREACHABLE", "HOLDER_FENCED"),
    *("HOLDER_DRAINING", "DEVICE_BUSY", "QUEUE_FULL", "DEVICE_EJECTED", "DEVICE_DISABLED", "ACTION_UNKNOWN"),
    *("DEVICE_LOST", "DEVICE_ERROR", "DEADLINE", "CANCELLED", "PAYLOAD_TOO_LARGE", "REQUEST_ID_CONFLICT"),
    *("REPLY_LOST", "NO_LEADER", "OVERLOADED", "RATE_LIMITED", "UNAUTHENTICATED", "PERMISSION_DENIED"),
    *("INVALID_ARGUMENT", "SHUTTING_DOWN", "INTERNAL", "SITE_LOST", "ISSUER_UNAVAILABLE", "REJECTED"),
)
_OUTCOMES: dict[int, type[CallError]] = {1: NotExecuted, 3: Executed}


@dataclass
class InvokeResponse:
    """The fields of a reply that an `Answer` has."""

    payload: bytes = data(1)
    content_type: str = text(2)
    metadata: dict[str, str] = pairs(3)
    device_id: str = text(4)
    node: str = text(6)
    request_id: str = text(7)
    index: int = uint(9)


@dataclass
class Failure:
    """A failed call."""

    code: int = uint(1)
    reason: int = uint(2)
    outcome: int = uint(3)
    message: str = text(4)
    device_id: str = text(5)
    node: str = text(6)
    retry_after: float | None = seconds(7)
    stage: str = text(8)
    error_code: str = text(10)


@dataclass
class InvokeStreamResponse:
    """The result of one call, and further encoded results."""

    tag: int = uint(1)
    response: InvokeResponse | None = message(2, InvokeResponse)
    failure: Failure | None = message(3, Failure)
    more: list[bytes] = datas(4)


_REPLY_KEYS = keys_of(InvokeResponse)


def encode_call(tag: int, call: Invocation, timeout: float, *, accept_gzip: bool) -> bytes:
    """Encodes a call as an entry of `FramePacket.frames`, up to its payload, which must follow."""
    payload = call.payload
    fields = _common_fields(call.group, call.action, call.content_type, timeout, accept_gzip)
    if call.options:
        fields += _option_fields(call.options)
    payload_size = cached_varint(len(payload))
    size = len(fields) + 1 + len(payload_size) + len(payload)
    head = b"\x08%b\x12%b" % (varint(tag), cached_varint(size))
    return b"".join((b"\x0a", cached_varint(len(head) + size), head, fields, b"\x2a", payload_size))


def encode_cancel(tag: int) -> bytes:
    """Encodes a cancellation as an entry of `FramePacket.frames`."""
    return delimited(1, encode_uint(1, tag) + delimited(3, b""))


def encode_packet(parts: list[bytes], size: int) -> bytes:
    """Encodes an `InvokeStreamRequest` from the `parts` of its frames, which have `size` bytes in total."""
    return b"".join((b"\x22", cached_varint(size), *parts))


@lru_cache(maxsize=256)
def _common_fields(group: str, action: str, content_type: str, timeout: float, accept_gzip: bool) -> bytes:
    names = _text(2, group) + _text(3, action) + _text(6, content_type)
    return names + _duration(13, timeout) + encode_uint(15, accept_gzip)


def _option_fields(options: CallOptions) -> bytes:
    fields = [
        _text(1, options.namespace),
        _text(4, options.device),
        _text(9, options.affinity_key),
        _text(10, options.request_id),
        encode_uint(11, options.idempotent),
        b"" if options.connect_wait is None else _duration(12, options.connect_wait),
        encode_uint(14, options.min_index or 0),
    ]
    for number, entries in ((7, options.metadata), (8, options.labels)):
        if entries:
            fields += [delimited(number, encode_pair(*entry)) for entry in entries.items()]
    return b"".join(fields)


def _text(number: int, value: str | None) -> bytes:
    return delimited(number, value.encode()) if value else b""


def _duration(number: int, value: float) -> bytes:
    """Encodes a duration field with a minimum of 1 ms, as in an HTTP request."""
    return delimited(number, encode_seconds(max(value, 0.001)))


def decode_results(buffer: bytes) -> list[tuple[int, Answer | CallError]]:
    """Decodes an `InvokeStreamResponse` into the tag and result of each call.

    Raises:
        MalformedFrame: `buffer` is not a valid message.
    """
    try:
        results = _decode_replies(buffer)
    except (IndexError, UnicodeDecodeError):
        results = None
    if results is None:
        first = decode(InvokeStreamResponse, buffer)
        results = [_result(first), *(_result(decode(InvokeStreamResponse, more)) for more in first.more)]
    return results


def _decode_replies(buffer: bytes) -> list[tuple[int, Answer | CallError]] | None:
    """The fast path of `decode_results`, for successful calls whose fields are in order. Returns None otherwise."""
    results: list[tuple[int, Answer | CallError]] = []
    at = 0
    frame_end = None
    while True:
        if buffer[at] != 0x08:
            return None
        tag, at = read_varint(buffer, at + 1)
        if buffer[at] != 0x12:
            return None
        size, start = read_varint(buffer, at + 1)
        at = start + size
        if at > len(buffer) or frame_end not in (None, at):
            return None
        fields = scan(buffer, start, at, _REPLY_KEYS)
        if fields is None:
            results.append((tag, _answer(decode(InvokeResponse, buffer[start:at]))))
        else:
            results.append((tag, _plain_answer(fields)))
        if at == len(buffer):
            return results
        if buffer[at] != 0x22:
            return None
        size, at = read_varint(buffer, at + 1)
        frame_end = at + size


def _plain_answer(fields: dict[int, Any]) -> Answer:
    get = fields.get
    return new_answer(
        get(0x0A, b""),
        get(0x12, b"").decode(),
        Metadata(),
        get(0x22, b"").decode(),
        get(0x32, b"").decode(),
        get(0x3A, b"").decode(),
        get(0x48, 0),
    )


def _answer(reply: InvokeResponse) -> Answer:
    metadata = Metadata(reply.metadata)
    return new_answer(
        reply.payload, reply.content_type, metadata, reply.device_id, reply.node, reply.request_id, reply.index
    )


def _result(frame: InvokeStreamResponse) -> tuple[int, Answer | CallError]:
    if frame.response:
        return frame.tag, _answer(frame.response)
    failure = frame.failure
    if failure is None:
        raise MalformedFrame(f"the result of call {frame.tag} has neither a reply nor a failure")
    return frame.tag, _OUTCOMES.get(failure.outcome, PerhapsExecuted)(
        failure.message,
        # Use a placeholder for an unknown reason from a newer node, because an empty reason
        # indicates a connection error.
        reason=REASONS[failure.reason] if failure.reason < len(REASONS) else f"REASON_{failure.reason}",
        code=CODES[failure.code] if failure.code < len(CODES) else "unknown",
        device_id=failure.device_id or None,
        node=failure.node or None,
        stage=failure.stage or None,
        retry_after=failure.retry_after,
        error_code=failure.error_code or None,
    )
