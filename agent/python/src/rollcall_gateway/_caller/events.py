"""Subscriptions to device events."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property, partial
from typing import Any, cast

from .. import _arguments as arguments
from .._exceptions import log
from .._values import TypedPayload, decode_value
from .method import Message, StreamRequest, request_of, time_of
from .streams import Item, ItemSteps, Notify


@dataclass(frozen=True)
class DeviceEvent(TypedPayload):
    """An event that a device emitted, or a notification that it connected or disconnected."""

    namespace: str
    device_id: str
    #: The topics `rollcall.connected` and `rollcall.disconnected` are published by nodes.
    topic: str
    #: The raw payload. `value` decodes it.
    payload: bytes
    content_type: str
    #: When the device's node received the event.
    time: datetime
    node: str
    epoch: int
    groups: list[str]
    #: For `rollcall.disconnected`, the disconnect reason, such as `CLOSED`.
    reason: str
    #: The number of events dropped before this one, because of a full buffer or a device's rate limit.
    lost: int
    #: True if an unknown number of earlier events may be missing, because a connection or a node failed.
    after_gap: bool
    #: The user properties of an MQTT 5 message.
    metadata: dict[str, str] = field(default_factory=dict)

    @cached_property
    def value(self) -> Any:
        """The decoded payload: a JSON value, a `str` for text media types, or `bytes` for other types.

        It is `None` if the event has neither a payload nor a media type.

        Raises:
            ValueError: The payload is not the JSON or text that its media type declares.
        """
        return decode_value(self.payload, self.content_type)


class EventReader:
    """Converts stream messages to events. Reports missed events immediately, and again with the next event."""

    def __init__(self, on_missed: Callable[[int | None], object] | None) -> None:
        self._on_missed = on_missed
        self._lost, self._after_gap = 0, False

    def __call__(self, message: Message, after_gap: bool) -> ItemSteps[DeviceEvent]:
        """Yields the steps that report the losses in `message`, and deliver its event if it has one."""
        event = message.get("event")
        on_missed = self._on_missed or (_log_missed if event is None else None)
        if count := int(message.get("lost", 0)):
            self._lost += count
            if on_missed:
                yield Notify(partial(on_missed, count))
        if after_gap or message.get("gap"):
            self._after_gap = True
            if on_missed:
                yield Notify(partial(on_missed, None))
        if event is not None:
            yield Item(self._event(event))

    def _event(self, event: Message) -> DeviceEvent:
        lost, was_lost = self._lost, self._after_gap
        self._lost, self._after_gap = 0, False
        return DeviceEvent(
            namespace=event.get("namespace", ""),
            device_id=event.get("device_id", ""),
            topic=event.get("topic", ""),
            payload=b64decode(event.get("payload", "")),
            content_type=event.get("content_type", ""),
            time=cast(datetime, time_of(event.get("time"))),
            node=event.get("node", ""),
            epoch=int(event.get("epoch", 0)),
            groups=event.get("groups", []),
            reason=event.get("disconnect_reason", "").removeprefix("DISCONNECT_REASON_"),
            lost=lost,
            after_gap=was_lost,
            metadata=event.get("metadata", {}),
        )


def _log_missed(count: int | None) -> None:
    if count is None:
        log.warning("a subscription may have missed events")
    else:
        log.warning("a subscription has lost %d events", count)


def subscription(
    *,
    namespace: str | None,
    group: str | None,
    labels: Mapping[str, str] | None,
    topic: str | None,
    queue: str | None,
    timeout: float,
) -> StreamRequest:
    """Builds the `SubscribeEvents` request."""
    message = {
        "namespace": arguments.optional_text("namespace", namespace),
        "group": arguments.optional_name("group", group),
        "labels": None if labels is None else arguments.text_map("labels", labels),
        "topic": arguments.optional_name("topic", topic),
        "queue": arguments.optional_name("queue", queue),
        "announce_end": True,
    }
    return StreamRequest("/rollcall.v1.EventService/SubscribeEvents", **request_of(message, timeout))
