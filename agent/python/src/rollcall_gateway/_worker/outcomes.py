"""Turns whatever a handler returns or raises into an outcome that the protocol can encode."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from .. import _arguments as arguments
from .._compression import ENCODING, GZIP, compress
from .._core.events import Failed, Reply
from .._exceptions import describe, log, log_exception, reason
from .._values import BINARY, encode_text, encode_value, is_json
from ..errors import HandlerError, Rejected

#: Nodes drop the start of a message that overflows their gRPC trailers. This much always fits.
_DESCRIPTION_BYTES = 1024


def reply_of(value: Any) -> Reply:
    """Converts a handler's result to a `Reply` of plain `bytes` and `str` that the handler cannot mutate.

    Raises:
        TypeError: Part of `value` has a type that cannot be sent.
        ValueError: Part of `value` cannot be encoded.
    """
    if not isinstance(value, Reply):
        payload, content_type = encode_value(value)
        return Reply(payload, content_type, {})
    body: object = value.payload
    content_type = arguments.optional_text("Reply.content_type", value.content_type) or ""
    metadata = arguments.text_map("Reply.metadata", value.metadata)
    if isinstance(body, str):
        return Reply(encode_text(body, content_type), content_type or "text/plain; charset=utf-8", metadata)
    payload, default_type = encode_value(body)
    if body is None or isinstance(body, BINARY):
        return Reply(payload, content_type, metadata)
    if content_type and not is_json(content_type):
        raise TypeError(f"Reply.payload must be bytes or a string for {content_type!r}, not {type(body).__name__}")
    return Reply(payload, content_type or default_type, metadata)


def compressed(reply: Reply) -> Reply:
    """Returns `reply` compressed and marked as such, or unchanged if compression saves too little."""
    payload = compress(reply.payload)
    return reply if payload is None else Reply(payload, reply.content_type, {**reply.metadata, ENCODING: GZIP})


def failure_of(action: str, error: BaseException, context: str = "") -> Failed:
    """Logs an exception and describes it for the caller. `context` is set if the handler did not raise it."""
    # Unlike `isinstance`, this does not read `__class__`, which may raise.
    kind = type(error)
    if issubclass(kind, Rejected) and not context:
        message = shortened(reason(error))
        log.warning("the handler of %r rejected a call: %r", action, message)
        return Failed(message, code=_code_of(error), rejected=True)
    log_exception(f"the handler of {action!r} failed" + (f": {context}" if context else ""), error)
    if issubclass(kind, HandlerError) and not context:
        return Failed(shortened(reason(error)), code=_code_of(error))
    # Keep the start, which names the exception.
    return Failed(shortened(describe(error)) + (f" ({context})" if context else ""))


def _code_of(error: Any) -> str:
    """Returns the code of a `HandlerError`, or an empty string if a subclass or assignment has made it invalid."""
    with suppress(BaseException):
        return arguments.error_code(error.code) or ""
    return ""


def shortened(description: str) -> str:
    """Returns as much of the start of an error's description as callers receive."""
    return description.encode()[:_DESCRIPTION_BYTES].decode(errors="ignore")
