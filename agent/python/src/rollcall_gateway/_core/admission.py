"""Admission checks for incoming calls."""

from __future__ import annotations

from typing import NamedTuple

from .._session.messages import Call, Profile, RefusedReason
from .._session.stream import STREAM_ACTION

#: The action that nodes call to check that handlers are responsive. It runs one at a time and does
#: not count against the capacity.
HEALTH_ACTION = "rollcall.health"
#: The actions that the package serves itself, even if the device has a wildcard handler.
BUILT_IN_ACTIONS = frozenset((HEALTH_ACTION, STREAM_ACTION))
#: The wildcard action, whose handler receives calls for actions that have no handler.
ANY_ACTION = "*"
#: The device's slot on every connection. Slot 0 carries connection-level frames.
SLOT = 1


class Route(NamedTuple):
    """The connection and tag of a call, which its result must use."""

    connection: int
    tag: int


class Admission(NamedTuple):
    """The device and connection state that admission depends on."""

    profile: Profile
    #: The newest epoch that the device has held.
    newest: int
    max_payload: int
    stopping: bool


def refusal_of(call: Call, state: Admission) -> tuple[RefusedReason, str] | None:
    """Returns the reason and message for refusing `call`, or None if it passes the checks."""
    size = max(call.payload_bytes, len(call.payload))
    if state.stopping and call.action != STREAM_ACTION:
        return RefusedReason.STOPPING, "the device is stopping"
    if call.epoch < state.newest:
        return RefusedReason.STALE_EPOCH, f"stale epoch {call.epoch}: the device's newest epoch is {state.newest}"
    if call.action not in BUILT_IN_ACTIONS and not {call.action, ANY_ACTION} & set(state.profile.actions):
        return RefusedReason.ACTION_UNKNOWN, f"the device has no action {call.action!r}"
    if call.remaining == 0:
        return RefusedReason.EXPIRED, "the deadline passed before the handler started"
    if size > state.max_payload:
        return RefusedReason.TOO_LARGE, f"the payload of {size} bytes exceeds the limit of {state.max_payload}"
    return None
