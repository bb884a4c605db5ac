"""Encodes a call as an HTTP request and decodes its response."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import Any
from urllib.parse import quote, unquote, urlencode

from .. import _arguments as arguments
from .._values import decode_value
from .failure import of_call
from .http1 import Response
from .metadata import read_metadata
from .request import Request


@dataclass(frozen=True)
class Answer:
    """A device's reply to a call. `value` is the decoded payload."""

    #: The raw payload of the reply.
    payload: bytes
    #: The media type of the payload; empty if the device did not set one.
    content_type: str
    #: The metadata that the handler attached to the reply.
    metadata: dict[str, str]
    #: The device that replied.
    device_id: str
    #: The name of the node that holds the device's session.
    node: str
    #: The caller's request id, or a generated one.
    request_id: str
    #: The registry index that was used to route the call. Can be passed as `min_index`.
    index: int

    @cached_property
    def value(self) -> Any:
        """The decoded payload: a JSON value, a `str` for text media types, or `bytes` for other types.

        It is `None` if the reply has neither a payload nor a media type.

        Raises:
            ValueError: The payload is not the JSON or text that its media type declares.
        """
        return decode_value(self.payload, self.content_type)


@dataclass(frozen=True)
class CallRequest(Request[Answer]):
    """The HTTP request for a call."""

    #: Query parameters, except `timeout`, which is computed for each attempt.
    parameters: dict[str, str]

    def target(self, left: float) -> str:
        """Returns the path and query string, with `left` seconds as the timeout."""
        parameters = {**self.parameters, "timeout": milliseconds(left)}
        return f"{self.path}?{urlencode(parameters, quote_via=quote)}"

    def read(self, response: Response) -> Answer:
        """Decodes the device's reply.

        Raises:
            CallError: The response reports a failure.
        """
        headers = response.headers
        if response.status != 200 or "rollcall-request-id" not in headers:
            raise of_call(response)

        def said(name: str) -> str:
            return unquote(headers.get(f"rollcall-{name}", ""))

        return Answer(
            payload=response.body,
            content_type=headers.get("content-type", ""),
            metadata=read_metadata(headers),
            device_id=said("device-id"),
            node=said("node"),
            request_id=said("request-id"),
            index=int(said("index") or 0),
        )


def log_index(min_index: object) -> str | None:
    """Validates `min_index` and formats it as a parameter."""
    index = arguments.optional_integer("min_index", min_index)
    return None if index is None else str(index)


def milliseconds(seconds: float) -> str:
    """Formats a duration as a query parameter, with a minimum of 1 ms."""
    return f"{max(round(seconds * 1_000), 1)}ms"
