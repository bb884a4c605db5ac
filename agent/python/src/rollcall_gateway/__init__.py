"""Device and caller library for Rollcall, a device gateway.

A `Device` connects to a cluster and serves actions. A `Client` (blocking) or an `AsyncClient`
(asyncio) lists and calls devices, sends device commands, runs rollouts and subscribes to device events.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from ._caller.broadcast import BroadcastResult, OfflineDevices
from ._caller.call import Answer
from ._caller.commands import CancelledCommands, Command, CommandCounts, SentCommands
from ._caller.devices import DeviceInfo, SessionEnd
from ._caller.events import DeviceEvent
from ._caller.rollouts import ResumedRollout, Rollout, StartedRollout
from ._version import __version__
from .async_client import AsyncClient
from .async_reply_stream import AsyncReplyStream
from .async_stream import AsyncStream
from .client import Client
from .enrolment import Enrolment, KeyStore
from .errors import CallError, Executed, HandlerError, NotExecuted, PerhapsExecuted, Rejected
from .reply_stream import ReplyStream
from .stream import Stream

if TYPE_CHECKING:
    from ._core.events import Reply
    from ._worker.handlers import Call
    from .device import Device, DeviceRefused

__all__ = [
    "Answer",
    "AsyncClient",
    "AsyncReplyStream",
    "AsyncStream",
    "BroadcastResult",
    "Call",
    "CallError",
    "CancelledCommands",
    "Client",
    "Command",
    "CommandCounts",
    "Device",
    "DeviceEvent",
    "DeviceInfo",
    "DeviceRefused",
    "Enrolment",
    "Executed",
    "HandlerError",
    "KeyStore",
    "NotExecuted",
    "OfflineDevices",
    "PerhapsExecuted",
    "Rejected",
    "Reply",
    "ReplyStream",
    "ResumedRollout",
    "Rollout",
    "SentCommands",
    "SessionEnd",
    "StartedRollout",
    "Stream",
    "__version__",
]

_DEVICE_MODULES = {
    "Device": ".device",
    "DeviceRefused": ".device",
    "Call": "._worker.handlers",
    "Reply": "._core.events",
}


def __getattr__(name: str) -> Any:
    """Imports the device API lazily, so that callers do not need `websockets`."""
    if name not in _DEVICE_MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_DEVICE_MODULES[name], __name__), name)
