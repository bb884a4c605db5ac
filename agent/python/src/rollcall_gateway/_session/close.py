"""What a device does after each close code, as the table of `docs/devices/protocol.md` says."""

from __future__ import annotations

from enum import Enum, auto

from .messages import CloseCode


class Reconnect(Enum):
    """What a device does after a refusal or an end."""

    #: Try again with back-off, the last good node first.
    RETRY = auto()
    #: Try again with back-off, another node first.
    ELSEWHERE = auto()
    #: Try again, ever more seldom: people have to change something first, and may do so at any time.
    SLOWLY = auto()
    #: Wait for a minute, then try again: another process has the device.
    AFTER_MINUTE = auto()
    #: Stop: the program or its configuration must be changed first.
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
