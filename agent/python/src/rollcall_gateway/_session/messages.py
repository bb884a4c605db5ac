"""The frames of the device protocol. `proto/rollcall/device/v1/device.proto` documents their fields."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import TypeVar

from .codec import (
    MalformedFrame,
    data,
    datas,
    decode,
    delimited,
    encode,
    encode_uint,
    flag,
    message,
    pairs,
    raw_fields,
    seconds,
    text,
    texts,
    uint,
)

E = TypeVar("E", bound=IntEnum)
B = TypeVar("B")


class CloseCode(IntEnum):
    """Why an attach was refused, or a session or a connection ended."""

    UNSPECIFIED = 0
    GOING_AWAY = 1
    SUPERSEDED = 2
    PROTOCOL_ERROR = 3
    VERSION = 4
    HEARTBEAT = 5
    UNAVAILABLE = 6
    OVERLOADED = 7
    INVALID = 8
    UNAUTHENTICATED = 9
    FORBIDDEN = 10
    DISCONNECTED = 11
    TOO_LARGE = 12
    TOO_SLOW = 13


class RefusedReason(IntEnum):
    """Why a device did not start a call."""

    UNSPECIFIED = 0
    BUSY = 1
    STALE_EPOCH = 2
    ACTION_UNKNOWN = 3
    STOPPING = 4
    TOO_LARGE = 5
    EXPIRED = 6
    REQUEST_ID_CONFLICT = 7
    REPLY_LOST = 8


def known(enum: type[E], number: int) -> E:
    """Converts `number` to a member of `enum`. Values from newer protocol versions map to `UNSPECIFIED`."""
    try:
        return enum(number)
    except ValueError:
        return enum(0)


@dataclass
class Hello:
    """The device's first frame on a connection."""

    protocol_min: int = uint(1)
    protocol_max: int = uint(2)
    agent: str = text(3)
    credit: bool = flag(4)
    window_bytes: int = uint(5)
    heartbeat_interval: float | None = seconds(6)
    streams: bool = flag(7)
    resends: bool = flag(8)
    acks: bool = flag(9)


@dataclass
class Welcome:
    """The node accepts the connection."""

    protocol: int = uint(1)
    node: str = text(2)
    cluster_id: str = text(3)
    heartbeat_interval: float | None = seconds(4)
    max_payload_bytes: int = uint(5)
    chunk_bytes: int = uint(6)
    max_slots: int = uint(7)
    device_addrs: list[str] = texts(8)
    resume_window: float | None = seconds(9)
    credit: bool = flag(10)
    events: bool = flag(11)
    streams: bool = flag(12)
    acks: bool = flag(13)


@dataclass
class Profile:
    """A device's groups, labels, actions and capacity."""

    groups: list[str] = texts(1)
    labels: dict[str, str] = pairs(2)
    actions: list[str] = texts(3)
    capacity: int = uint(4)
    descriptions: dict[str, str] = pairs(5)


@dataclass
class Attach:
    """Registers a device."""

    namespace: str = text(1)
    device_id: str = text(2)
    instance: int = uint(3)
    attach_number: int = uint(4)
    profile: Profile | None = message(5, Profile)
    cluster_id: str = text(6)
    newest_epoch: int = uint(7)
    resume_token: bytes = data(8)
    running: list[bytes] = datas(9)
    finished: list[bytes] = datas(10)
    gone: list[bytes] = datas(11)
    lists_all: bool = flag(12)
    stopping: bool = flag(13)


@dataclass
class Update:
    """Changes a device's profile."""

    update_number: int = uint(1)
    profile: Profile | None = message(2, Profile)


@dataclass
class Updated:
    """Confirms an `Update`."""

    update_number: int = uint(1)


@dataclass
class Detach:
    """Ends a device's session."""

    reason: str = text(1)


@dataclass
class Attached:
    """The device is registered."""

    cluster_id: str = text(1)
    epoch: int = uint(2)
    resume_token: bytes = data(3)
    resumed: bool = flag(4)
    replay: bool = flag(5)
    next_event: int = uint(6)


@dataclass
class AttachRefused:
    """The node rejected an `Attach`."""

    code: int = uint(1)
    message: str = text(2)
    retry_after: float | None = seconds(3)
    try_addrs: list[str] = texts(4)


@dataclass
class Closed:
    """The node ended the session."""

    code: int = uint(1)
    message: str = text(2)
    retry_after: float | None = seconds(3)


@dataclass(slots=True)
class Call:
    """Asks the device to run a handler."""

    tag: int = uint(1)
    token: bytes = data(2)
    epoch: int = uint(3)
    action: str = text(4)
    request_id: str = text(5)
    remaining: float | None = seconds(6)
    payload: bytes = data(7)
    payload_bytes: int = uint(8)
    content_type: str = text(9)
    metadata: dict[str, str] = pairs(10)
    idempotent: bool = flag(11)
    group: str = text(12)
    report_start: bool = flag(13)
    accept_gzip: bool = flag(14)
    caller: str = text(15)


@dataclass
class HandlerError:
    """A handler failed, or rejected its call."""

    message: str = text(1)
    code: str = text(2)
    rejected: bool = flag(3)


@dataclass(slots=True)
class Result:
    """The reply to a call, or the handler's error."""

    tag: int = uint(1)
    token: bytes = data(2)
    epoch: int = uint(3)
    payload: bytes = data(4)
    payload_bytes: int = uint(5)
    content_type: str = text(6)
    metadata: dict[str, str] = pairs(7)
    error: HandlerError | None = message(8, HandlerError)

    @property
    def headers_bytes(self) -> int:
        """An upper bound for the encoded size of the media type and the metadata."""
        framing = 12
        metadata = sum(len(name.encode()) + len(value.encode()) + framing for name, value in self.metadata.items())
        return len(self.content_type.encode()) + metadata

    @property
    def size(self) -> int:
        """The size in bytes that is charged against the limits on buffered results."""
        return len(self.payload) + self.headers_bytes


@dataclass
class Chunk:
    """A part of a payload."""

    tag: int = uint(1)
    data: bytes = data(2)
    last: bool = flag(3)


@dataclass
class Credit:
    """Allows the sender to send more of a chunked payload."""

    tag: int = uint(1)
    amount: int = uint(2)
    messages: int = uint(3)


@dataclass
class Window:
    """Sets how many bytes of chunks the device may send without credit."""

    size: int = uint(1)


@dataclass
class Cancel:
    """Asks the device to abort a handler."""

    tag: int = uint(1)
    token: bytes = data(2)


@dataclass
class Cancelled:
    """A cancelled handler has stopped."""

    tag: int = uint(1)
    executed: bool = flag(2)
    token: bytes = data(3)


@dataclass
class Refused:
    """The device did not start a call."""

    tag: int = uint(1)
    reason: int = uint(2)
    message: str = text(3)


@dataclass
class Ping:
    """The node's heartbeat."""

    number: int = uint(1)


@dataclass
class Pong:
    """The response to a `Ping`. A device also sends `Pong` with number 0 unprompted, to show that it is alive."""

    number: int = uint(1)


@dataclass
class Superseded:
    """A newer session of the device exists."""

    winner_epoch: int = uint(1)
    same_instance: bool = flag(2)


@dataclass
class Reauth:
    """Warns that the device's credentials expire soon."""

    within: float | None = seconds(1)


@dataclass
class Credentials:
    """Renews the device's token."""

    token: str = text(1)


@dataclass
class Event:
    """An event that the device publishes."""

    name: str = text(1)
    payload: bytes = data(2)
    content_type: str = text(3)
    number: int = uint(4)
    gap: bool = flag(5)


@dataclass
class Started:
    """Reports that a call's handler has started."""

    tag: int = uint(1)


@dataclass
class Streams:
    """Reports the number of open streams, each of which uses one unit of the device's capacity."""

    open: int = uint(1)


@dataclass
class Stopping:
    """Asks the node to send the device no more calls."""


@dataclass
class AckRequest:
    """Asks the peer to acknowledge all earlier frames."""


@dataclass
class Ack:
    """The sender has processed all frames that preceded an `AckRequest`."""

    clock_millis: int = uint(1)


@dataclass
class Resend:
    """Asks for acknowledged results whose callers are still waiting."""

    tokens: list[bytes] = datas(1)
    epoch: int = uint(2)


@dataclass
class Missing:
    """Names the calls of a `Resend` of which the device has no record."""

    tokens: list[bytes] = datas(1)
    epoch: int = uint(2)


@dataclass
class GoAway:
    """The node is about to close the connection."""

    code: int = uint(1)
    reconnect_after: float | None = seconds(2)
    prefer_addrs: list[str] = texts(3)
    message: str = text(4)


FromDevice = (
    Hello
    | Attach
    | Update
    | Detach
    | Result
    | Chunk
    | Credit
    | Cancelled
    | Refused
    | Pong
    | Event
    | Credentials
    | Started
    | Streams
    | AckRequest
    | Stopping
    | Missing
    | Ack
)
FromNode = (
    Welcome
    | Attached
    | AttachRefused
    | Call
    | Chunk
    | Credit
    | Cancel
    | Ping
    | Superseded
    | Reauth
    | GoAway
    | Closed
    | Updated
    | Window
    | Ack
    | Resend
    | AckRequest
)

#: The frame bodies that a device sends, in field number order starting at 2.
FROM_DEVICE: tuple[type, ...] = (
    Hello,
    Attach,
    Update,
    Detach,
    Result,
    Chunk,
    Credit,
    Cancelled,
    Refused,
    Pong,
    Event,
    Credentials,
    Started,
    Streams,
    AckRequest,
    Stopping,
    Missing,
    Ack,
)
#: The frame bodies that a node sends, in field number order starting at 2.
FROM_NODE: tuple[type, ...] = (
    Welcome,
    Attached,
    AttachRefused,
    Call,
    Chunk,
    Credit,
    Cancel,
    Ping,
    Superseded,
    Reauth,
    GoAway,
    Closed,
    Updated,
    Window,
    Ack,
    Resend,
    AckRequest,
)


def encode_frame(bodies: tuple[type, ...], slot: int, body: object) -> bytes:
    """Encodes a frame. `bodies` is `FROM_DEVICE` or `FROM_NODE`, depending on the sender."""
    return encode_uint(1, slot) + delimited(bodies.index(type(body)) + 2, encode(body))


def decode_frame(bodies: tuple[type[B], ...], frame: bytes) -> tuple[int, B | None]:
    """Decodes a frame into its slot and body. The body is None if it is absent or of an unknown type.

    Raises:
        MalformedFrame: The bytes are not a valid frame.
    """
    slot, body = 0, None
    for number, value in raw_fields(frame):
        if number == 1:
            if not isinstance(value, int):
                raise MalformedFrame("the slot field is not a varint")
            slot = value
        elif 2 <= number < len(bodies) + 2:
            if not isinstance(value, bytes):
                raise MalformedFrame(f"frame field {number} is not a message")
            body = decode(bodies[number - 2], value)
    return slot, body
