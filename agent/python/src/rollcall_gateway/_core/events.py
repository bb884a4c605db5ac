"""The inputs, reported states and effects of the state machine."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, NamedTuple

from .._session.limits import REPLY_HEADERS_BYTES, RESULT_OVERHEAD_BYTES
from .._session.messages import Call, CloseCode, FromDevice, FromNode, HandlerError, Result

# --- inputs


class Tick(NamedTuple):
    """A timer has fired."""


class Connected(NamedTuple):
    """The connection is open, and `Hello` is being sent."""

    connection: int


class Lost(NamedTuple):
    """The connection could not be opened, or was lost."""

    connection: int
    message: str
    code: CloseCode = CloseCode.UNSPECIFIED
    #: True if the device must stop regardless of `code`.
    is_final: bool = False


class Received(NamedTuple):
    """A frame was received."""

    connection: int
    slot: int
    body: FromNode


@dataclass
class Reply:
    """A handler's reply with an explicit media type or metadata.

    Attributes:
        payload: Bytes, a `str` (encoded in the charset of `content_type`, UTF-8 by default), a
            JSON-serializable value, `None` for an empty payload, or a generator whose pieces are streamed.
        content_type: The media type. Defaults to `text/plain; charset=utf-8` for a `str`,
            `application/json` for a JSON value, and none for bytes.
        metadata: String key-value pairs, which the caller receives as `Answer.metadata`.
    """

    payload: Any
    content_type: str = ""
    metadata: dict[str, str] = field(default_factory=dict)


class Failed(NamedTuple):
    """A handler failed. `message` is sent to the caller."""

    message: str
    #: The size of a reply that exceeds the payload limit, which the node reports as `PAYLOAD_TOO_LARGE`.
    payload_bytes: int = 0
    #: The application's name for the error, if any.
    code: str = ""
    #: True if the request is invalid and has had no effect.
    rejected: bool = False


class Produced(NamedTuple):
    """A handler that may stream has produced output. The first output, even if empty, opens the stream."""

    call: int
    output: Reply


class Finished(NamedTuple):
    """A handler has ended. `outcome` is None if it was aborted."""

    call: int
    outcome: Reply | Failed | None


class Written(NamedTuple):
    """The last part of a result was handed to the transport."""

    call: int


class Stop(NamedTuple):
    """Requests a shutdown. Running handlers get `grace` seconds to finish, or until their deadlines if it is None."""

    grace: float | None


class RequestAck(NamedTuple):
    """Events on the connection are waiting for an acknowledgement."""

    connection: int


class SetProfile(NamedTuple):
    """Replaces the device's list of actions, their descriptions and its labels."""

    actions: list[str]
    descriptions: dict[str, str]
    labels: dict[str, str]


Input = Tick | Connected | Lost | Received | Produced | Finished | Written | Stop | RequestAck | SetProfile

# --- device states, for logging


class Connecting(NamedTuple):
    """A server is being dialled."""

    server: str


class AttachedTo(NamedTuple):
    """The device is attached and receives calls."""

    node: str
    epoch: int


class Waiting(NamedTuple):
    """The connection failed or was lost, and is retried in `retry_in` seconds."""

    why: str
    retry_in: float


class RefusedBy(NamedTuple):
    """A node refused the device or ended its session. The device retries in `retry_in` seconds."""

    code: CloseCode
    message: str
    retry_in: float


class Stopped(NamedTuple):
    """The device has stopped permanently. `code` is None after a requested shutdown."""

    code: CloseCode | None = None
    message: str = ""


State = Connecting | AttachedTo | Waiting | RefusedBy | Stopped

# --- effects


class Dial(NamedTuple):
    """Open a connection and send Hello."""

    connection: int
    server: str


class SetChunkBytes(NamedTuple):
    """Set the maximum chunk size for results."""

    connection: int
    chunk_bytes: int


class CancelResult(NamedTuple):
    """Stop sending a large result, if one is queued."""

    connection: int
    tag: int


class AddCredit(NamedTuple):
    """Add credit that the node has granted for a chunked result."""

    connection: int
    tag: int
    amount: int


class SetWindow(NamedTuple):
    """Apply the window that the node has set for chunked results."""

    connection: int
    size: int


class Discard(NamedTuple):
    """Discard the connection's queued chunked results."""

    connection: int


class Send(NamedTuple):
    """Send a small frame."""

    connection: int
    slot: int
    body: FromDevice


class SendResult(NamedTuple):
    """Send a result, in chunks if it is large. If `call` is set, the driver must then report `Written`."""

    connection: int
    call: int | None
    result: Result


class Renew(NamedTuple):
    """Send the device's current token."""

    connection: int


class End(NamedTuple):
    """Flush the queued frames, then close the connection."""

    connection: int


class Drop(NamedTuple):
    """Abort the connection immediately."""

    connection: int


class Start(NamedTuple):
    """Start a handler."""

    call: int
    request: Call
    deadline: float | None
    #: True if the caller asked for a stream.
    may_stream: bool = False


class SetCapacity(NamedTuple):
    """Let a handler produce `capacity` more bytes before it is paused."""

    call: int
    capacity: int


class Abort(NamedTuple):
    """Abort a handler. The driver must still report `Finished`."""

    call: int


class Report(NamedTuple):
    """Report a change of the device's state."""

    state: State


class Done(NamedTuple):
    """The device has stopped, and all of its connections are closed."""


#: The effects on a connection's send queue.
Write = SetChunkBytes | AddCredit | CancelResult | SetWindow | Discard | Send | SendResult | End
Effect = Write | Dial | Renew | Drop | Start | SetCapacity | Abort | Report | Done


def result_of(outcome: Reply | Failed, max_payload: int, error_bytes: int) -> Result:
    """Converts a handler's outcome to a `Result`. An oversized reply becomes an error."""
    if isinstance(outcome, Reply):
        size = len(outcome.payload)
        if size <= max_payload:
            result = Result(
                payload=outcome.payload,
                payload_bytes=size,
                content_type=outcome.content_type,
                metadata=outcome.metadata,
            )
            limit = min(REPLY_HEADERS_BYTES, max_payload + RESULT_OVERHEAD_BYTES - size)
            if result.headers_bytes <= limit:
                return result
            message = f"the reply's metadata and media type have {result.headers_bytes} bytes; the limit is {limit}"
            return Result(error=HandlerError(message))
        # The node checks `payload_bytes` and reports `PAYLOAD_TOO_LARGE` to the caller.
        message = f"the reply has {size} bytes; the node's limit is {max_payload}"
        return Result(payload_bytes=size, error=HandlerError(message))
    # Keep the end of a long message, because programs print the cause last.
    message = outcome.message.encode()[-error_bytes:].decode(errors="ignore")
    return Result(payload_bytes=outcome.payload_bytes, error=HandlerError(message, outcome.code, outcome.rejected))
