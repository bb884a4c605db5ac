"""The reconnect policy for each close code, as specified in `docs/devices/protocol.md`."""

from __future__ import annotations

from enum import Enum, auto

from .messages import CloseCode


class Reconnect(Enum):
    """How a device reacts to a refused attach or a closed session."""

    #: Retry with backoff, starting with the last good node.
    RETRY = auto()
    #: Retry with backoff, starting with a different node.
    ELSEWHERE = auto()
    #: Retry with a long backoff. An operator has to fix the cause, and may do so at any time.
    SLOWLY = auto()
    #: Retry after a minute, because another process is attached with this device id.
    AFTER_MINUTE = auto()
    #: Stop, because the program or its configuration has to change.
    NEVER = auto()


RECONNECT = {
    CloseCode.UNSPECIFIED: Reconnect.RETRY,
    CloseCode.GOING_AWAY: Reconnect.ELSEWHERE,
    CloseCode.SUPERSEDED: Reconnect.AFTER_MINUTE,
    CloseCode.PROTOCOL_ERROR: Reconnect.NEVER,
    CloseCode.VERSION: Reconnect.NEVER,
    CloseCode.HEARTBEAT: Reconnect.RETRY,
    CloseCode.UNAVAILABLE: Reconnect.ELSEWHERE,
    CloseCode.OVERLOADED: Reconnect.RETRY,
    CloseCode.INVALID: Reconnect.NEVER,
    CloseCode.UNAUTHENTICATED: Reconnect.SLOWLY,
    CloseCode.FORBIDDEN: Reconnect.SLOWLY,
    CloseCode.DISCONNECTED: Reconnect.RETRY,
    CloseCode.TOO_LARGE: Reconnect.RETRY,
    CloseCode.TOO_SLOW: Reconnect.RETRY,
}
