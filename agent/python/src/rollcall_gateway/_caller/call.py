"""A call and its reply, and their encoding in HTTP."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, NamedTuple
from urllib.parse import quote, unquote, urlencode

from .. import _arguments as arguments
from .._compression import ENCODING, GZIP, decompress
from .._values import TypedPayload, decode_value
from . import limits
from .failure import of_call
from .http1 import Response
from .metadata import metadata_headers, read_metadata
from .request import Request


@dataclass(frozen=True)
class Answer(TypedPayload):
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


def new_answer(
    payload: bytes, content_type: str, metadata: dict[str, str], device_id: str, node: str, request_id: str, index: int
) -> Answer:
    """Creates an `Answer` without the frozen dataclass's constructor, which is three times slower."""
    answer = object.__new__(Answer)
    fields = answer.__dict__
    fields["payload"] = payload
    fields["content_type"] = content_type
    fields["metadata"] = metadata
    fields["device_id"] = device_id
    fields["node"] = node
    fields["request_id"] = request_id
    fields["index"] = index
    return answer


class CallOptions(NamedTuple):
    """The validated optional arguments of a call."""

    device: str | None = None
    connect_wait: float | None = None
    affinity_key: str | None = None
    request_id: str | None = None
    idempotent: bool = False
    min_index: int | None = None
    namespace: str | None = None
    labels: dict[str, str] | None = None
    metadata: dict[str, str] | None = None


@dataclass(slots=True)
class Invocation:
    """The validated arguments of a call."""

    group: str
    action: str
    payload: bytes
    content_type: str
    timeout: float
    #: None if no option is set.
    options: CallOptions | None


@dataclass(frozen=True)
class CallRequest(Request[Answer]):
    """The HTTP request for a call. Its target and headers are built only if it is sent by HTTP."""

    call: Invocation
    accept_gzip: bool

    @classmethod
    def of(cls, call: Invocation, *, accept_gzip: bool) -> CallRequest:
        """Returns the request for `call`."""
        is_idempotent = call.options is not None and call.options.idempotent
        return cls("/v1/groups", [], call.payload, call.timeout, is_idempotent, call, accept_gzip)

    def target(self, left: float) -> str:
        """Returns the path and query string, with `left` seconds as the timeout."""
        options = self.call.options or CallOptions()
        parameters = {
            "device_id": options.device,
            "connect_wait": None if options.connect_wait is None else milliseconds(options.connect_wait),
            "affinity_key": options.affinity_key,
            "request_id": options.request_id,
            "idempotent": "true" if options.idempotent else None,
            "min_index": options.min_index,
            "namespace": options.namespace,
            **{f"labels.{name}": text for name, text in (options.labels or {}).items()},
            "timeout": milliseconds(left),
        }
        query = urlencode({name: value for name, value in parameters.items() if value is not None}, quote_via=quote)
        return f"{self.path}/{quote(self.call.group, safe='')}/actions/{quote(self.call.action, safe='')}?{query}"

    def headers_for(self, left: float) -> list[tuple[str, str]]:  # noqa: ARG002 the timeout is in the query
        """Returns the headers."""
        headers = metadata_headers((self.call.options or CallOptions()).metadata or {})
        if self.call.content_type:
            headers.append(("content-type", self.call.content_type))
        if self.accept_gzip:
            headers.append(("accept-encoding", GZIP))
        return headers

    def read(self, response: Response) -> Answer:
        """Decodes the device's reply. A compressed one is marked in its metadata, as on a call stream.

        Raises:
            CallError: The response reports a failure.
        """
        headers = response.headers
        is_compressed = self.accept_gzip and headers.get("content-encoding", "").lower() == GZIP
        if response.status != 200 or "rollcall-request-id" not in headers:
            if is_compressed:
                # A proxy has compressed the error.
                with suppress(ValueError):
                    body = decompress(response.body, limits.INLINE_DECOMPRESSED_BYTES)
                    response = replace(response, body=body or b"")
            raise of_call(response)
        metadata = read_metadata(headers)
        if is_compressed:
            metadata[ENCODING] = GZIP

        def header(name: str) -> str:
            return unquote(headers.get(f"rollcall-{name}", ""))

        return Answer(
            payload=response.body,
            content_type=headers.get("content-type", ""),
            metadata=metadata,
            device_id=header("device-id"),
            node=header("node"),
            request_id=header("request-id"),
            index=int(header("index") or 0),
        )


def log_index(min_index: object) -> str | None:
    """Validates `min_index` and formats it as a parameter."""
    index = arguments.optional_integer("min_index", min_index)
    return None if index is None else str(index)


def milliseconds(seconds: float) -> str:
    """Formats a duration as a query parameter, with a minimum of 1 ms."""
    return f"{max(round(seconds * 1_000), 1)}ms"
