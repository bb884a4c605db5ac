"""The state of one connection: its phase, the node's settings, and the device's session on it."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

from .._session.limits import CHUNK_BYTES, HEARTBEAT_INTERVAL, PAYLOAD_BYTES, SILENT_INTERVALS
from .._session.messages import Profile, Welcome
from . import limits


class Phase(Enum):
    """The phase of a connection."""

    #: The connection is being opened. The timeout is shorter if the server recently missed its
    #: heartbeats.
    DIALLING = auto()
    #: `Hello` was sent.
    GREETING = auto()
    #: `Welcome` was received, so the device can attach.
    OPEN = auto()
    #: The node is about to close the connection. Calls continue, but the device does not attach
    #: again.
    LEAVING = auto()
    #: The device has moved to another connection. This one delivers its remaining results and
    #: refuses new calls.
    RETIRING = auto()
    #: The last frames are being flushed.
    ENDING = auto()


class Slot(Enum):
    """The state of the device's session on a connection."""

    FREE = auto()
    #: `Attach` was sent.
    ATTACHING = auto()
    #: The device receives calls.
    ATTACHED = auto()
    #: A newer session has superseded this one.
    OVER = auto()


class Acks(Enum):
    """The state of a connection's exchange of `AckRequest` and `Ack`."""

    IDLE = auto()
    REQUESTED = auto()
    #: The pending request follows everything that the connection has to deliver.
    REQUESTED_LAST = auto()
    #: The node has received everything, so the connection can be closed.
    COMPLETE = auto()


#: The reason for dropping a silent connection.
SILENT = "heartbeat timeout: no frame received for two heartbeat intervals"

_TIMEOUT_REASONS = {
    Phase.DIALLING: "the node is still unresponsive after a heartbeat timeout",
    Phase.GREETING: "timed out waiting for the node's Welcome frame",
    Phase.RETIRING: "the device has moved",
    Phase.ENDING: "timed out closing the connection",
}


@dataclass
class Connection:
    """The state of one connection to a node."""

    server: str
    #: When the last frame was received.
    last_received: float
    phase: Phase = Phase.DIALLING
    #: The deadline of the current phase.
    until: float | None = None
    node: str = ""
    heartbeat: float = HEARTBEAT_INTERVAL
    max_payload: int = PAYLOAD_BYTES
    chunk_bytes: int = CHUNK_BYTES
    acks: Acks = Acks.IDLE
    slot: Slot = Slot.FREE
    #: When `slot` last changed.
    since: float = 0.0
    #: True if the node accepts results of calls from earlier connections.
    takes_replays: bool = False
    #: The profile that was last sent here, in an Attach or an Update; None if the node may have lost it.
    profile: Profile | None = None
    #: The number of the Update that the node has not confirmed yet.
    pending_update: int | None = None

    def welcome(self, welcome: Welcome) -> None:
        """Stores the node's name and settings from its `Welcome`."""
        self.phase, self.until = Phase.OPEN, None
        self.node = welcome.node
        self.heartbeat = welcome.heartbeat_interval or self.heartbeat
        self.max_payload = welcome.max_payload_bytes or self.max_payload
        self.chunk_bytes = welcome.chunk_bytes or self.chunk_bytes

    @property
    def is_attached(self) -> bool:
        """True if the device is attached on this connection."""
        return self.slot is Slot.ATTACHED

    @property
    def has_device(self) -> bool:
        """True if the device is attached and the connection is not closing."""
        return self.is_attached and self.phase is not Phase.ENDING

    @property
    def in_use(self) -> bool:
        """True if the device is attached or attaching on this connection."""
        return self.slot in (Slot.ATTACHED, Slot.ATTACHING)

    def lasted(self, now: float) -> bool:
        """Returns True if the session has lasted long enough to reset the backoff."""
        return self.is_attached and now >= self.since + limits.STABLE_SESSION

    def timeout(self) -> tuple[float, str] | None:
        """Returns the earliest deadline at which the connection is dropped, and the reason to report."""
        timeouts = []
        # Once the node has confirmed the move, its acknowledgement of the last result ends the wait.
        awaits_ack = self.phase is Phase.RETIRING and not self.in_use
        if self.until is not None and not awaits_ack:
            timeouts.append((self.until, _TIMEOUT_REASONS[self.phase]))
        if self.phase in (Phase.OPEN, Phase.LEAVING, Phase.RETIRING):
            timeouts.append((self.last_received + self.heartbeat * SILENT_INTERVALS, SILENT))
        if self.phase in (Phase.OPEN, Phase.LEAVING) and self.slot is Slot.ATTACHING:
            timeouts.append((self.since + limits.ATTACH_TIMEOUT, "the node did not answer Attach"))
        return min(timeouts, default=None)
