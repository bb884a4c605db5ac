"""API methods as JSON over the Connect protocol: https://connectrpc.com/docs/protocol."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, TypeVar

from .._values import JSON
from ..errors import NotExecuted, PerhapsExecuted
from .failure import json_object, of_json, of_request
from .http1 import Response
from .request import Request

T = TypeVar("T")

#: A protobuf message in its JSON form. Unset fields are absent.
Message = dict[str, Any]


@dataclass(frozen=True)
class MethodRequest(Request[T]):
    """A request for a unary method."""

    #: Converts the response message to the value that is returned to the application.
    take: Callable[[Message], T]

    def target(self, left: float) -> str:  # noqa: ARG002 the timeout is sent in a header
        """Returns the path of the method."""
        return self.path

    def headers_for(self, left: float) -> list[tuple[str, str]]:
        """Returns the headers, with `left` seconds as the timeout."""
        return [*self.headers, ("connect-timeout-ms", str(max(round(left * 1_000), 1)))]

    def read(self, response: Response) -> T:
        """Decodes the response message and converts it with `take`.

        Raises:
            CallError: The response reports a failure or is not a JSON object.
        """
        if response.status != 200:
            raise of_request(response)
        return self.take(_message(response.body))


@dataclass(frozen=True)
class StreamRequest(Request[list[Message]]):
    """A request for a server-streaming method, whose response has one JSON message per line."""

    @property
    def is_endless(self) -> bool:
        """Always True."""
        return True

    def target(self, left: float) -> str:  # noqa: ARG002 a stream has no deadline
        """Returns the path of the method."""
        return self.path

    def read(self, response: Response) -> list[Message]:
        """Decodes the messages in one part of the response. The last may be an `error` that ends the stream.

        Raises:
            CallError: The stream was rejected or has ended.
        """
        if response.status != 200:
            raise of_request(response)
        *lines, rest = response.body.split(b"\n")
        # Behind a proxy without chunked encoding, a lost connection looks like a normal end with a
        # truncated last message.
        if not rest.startswith(b"{") or json_object(rest) is not None:
            lines.append(rest)
        messages = [_message(line) for line in lines if line.strip()]
        if not messages:
            raise PerhapsExecuted("the node ended the stream", code="unavailable")
        if "error" in messages[0]:
            raise of_json(messages[0]["error"])
        return messages


def request_of(message: Message, timeout: float) -> dict[str, Any]:
    """Returns the `Request` fields that all methods share. Omits message fields that are None."""
    body = json.dumps(without_unset(message)).encode()
    return {"headers": [("content-type", JSON)], "body": body, "timeout": timeout, "is_idempotent": True}


def without_unset(message: Message) -> Message:
    """Returns the fields of `message` that are not None."""
    return {name: value for name, value in message.items() if value is not None}


def duration(seconds: float | None) -> str | None:
    """Formats seconds as a protobuf JSON duration."""
    return None if seconds is None else f"{seconds:.9f}".rstrip("0").rstrip(".") + "s"


def time_of(text: str | None) -> datetime | None:
    """Parses a timestamp such as `2026-12-21T10:00:00.123456789Z`, truncated to microseconds."""
    if text is None:
        return None
    seconds, _, fraction = text.removesuffix("Z").partition(".")
    return datetime.fromisoformat(f"{seconds}.{fraction[:6]:0<6}+00:00")


def _message(body: bytes) -> Message:
    message = json_object(body)
    if message is None:
        raise NotExecuted("unexpected response, not from a Rollcall node: the body is not a JSON object")
    return message
