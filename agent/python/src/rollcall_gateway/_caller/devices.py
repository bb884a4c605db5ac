"""Lists the devices in the registry."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from . import limits
from .method import Message, MethodRequest, request_of, time_of
from .streams import Page


@dataclass(frozen=True)
class SessionEnd:
    """The end of a device's session. A field is None if it is unknown."""

    time: datetime | None
    #: Why the session ended, such as `CONNECTION_LOST`.
    reason: str | None
    #: A human-readable description of the reason.
    message: str
    #: The node that held the session.
    node: str
    #: When that node last received data from the device.
    last_seen_time: datetime | None


@dataclass(frozen=True)
class DeviceInfo:
    """A snapshot of a device's record and session."""

    namespace: str
    device_id: str
    groups: list[str]
    labels: dict[str, str]
    #: False if an administrator has disabled the device.
    enabled: bool
    #: True if the device has a session, which briefly outlives a lost connection.
    connected: bool
    #: True if the device is expected to be online, but is not.
    missing: bool
    #: The node that holds the session, if there is one.
    node: str | None
    #: The actions and the capacity are those of the session, and are empty or 0 without one.
    actions: list[str]
    capacity: int
    #: Whether the device can take calls, such as `READY`, `BUSY` or `OFFLINE`. A connected device
    #: has this and `last_seen_time` only with `with_health`, and if its node has responded.
    health: str | None
    last_seen_time: datetime | None
    #: Why the last session ended, such as `CONNECTION_LOST`, if that is known.
    disconnect_reason: str | None
    #: The agent of the latest session, such as `rollcall-agent/0.4.0`, if that is known.
    agent: str | None = None
    #: The most recent end of a session, even if the device has reconnected since.
    last_disconnect: SessionEnd | None = None


def device_page(filters: Message, token: str | None = None) -> MethodRequest[Page[DeviceInfo]]:
    """Builds the `ListDevices` request for the page that `token` names."""

    def read(response: Message) -> Page[DeviceInfo]:
        following = response.get("next_page_token")
        devices = [_device(device) for device in response.get("devices", [])]
        return Page(devices, device_page(filters, following) if following else None)

    fields = request_of({**filters, "page_size": limits.DEVICE_PAGE, "page_token": token}, limits.TIMEOUT)
    return MethodRequest("/rollcall.v1.RegistryService/ListDevices", **fields, take=read)


def _device(device: Message) -> DeviceInfo:
    session = device.get("session", {})
    return DeviceInfo(
        namespace=device.get("namespace", ""),
        device_id=device["device_id"],
        groups=device.get("groups", []),
        labels=device.get("labels", {}),
        enabled=device.get("enabled", False),
        connected="session" in device,
        missing=device.get("missing", False),
        node=session.get("node"),
        actions=session.get("actions", []),
        capacity=session.get("capacity", 0),
        health=device.get("health", "").removeprefix("DEVICE_HEALTH_") or None,
        last_seen_time=time_of(device.get("last_seen_time")),
        disconnect_reason=device.get("disconnect_reason", "").removeprefix("DISCONNECT_REASON_") or None,
        agent=device.get("agent") or None,
        last_disconnect=_session_end(device["last_disconnect"]) if "last_disconnect" in device else None,
    )


def _session_end(end: Message) -> SessionEnd:
    return SessionEnd(
        time=time_of(end.get("time")),
        reason=end.get("reason", "").removeprefix("DISCONNECT_REASON_") or None,
        message=end.get("message", ""),
        node=end.get("node", ""),
        last_seen_time=time_of(end.get("last_seen_time")),
    )
