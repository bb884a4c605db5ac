"""The `AckRequest` and `Ack` exchange, with which the device learns that its frames have arrived.

The device requests an acknowledgement with each heartbeat if results or events are waiting for one, and
before it closes a connection. Only one request is pending at a time.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator

from .._session.messages import AckRequest, Stopping
from .admission import SLOT
from .calls import Calls
from .connection import Acks, Connection, Phase, Slot
from .events import Effect, Send


def request_for_results(connection_id: int, connection: Connection, calls: Calls) -> Iterator[Effect]:
    """Requests an acknowledgement of the results that were sent on a connection, if there are any."""
    if calls.unacknowledged[connection_id].results:
        yield from request(connection_id, connection, calls)


def request(connection_id: int, connection: Connection, calls: Calls) -> Iterator[Effect]:
    """Requests an acknowledgement, unless one is pending."""
    if connection.acks is Acks.IDLE:
        connection.acks = Acks.REQUESTED
        yield _request(connection_id, calls)


def confirm_close(connection_id: int, connection: Connection, calls: Calls) -> Generator[Effect, None, bool]:
    """Returns True if closing a connection without calls would lose nothing, and otherwise requests the proof."""
    if connection.phase in (Phase.DIALLING, Phase.GREETING, Phase.ENDING):
        return True
    # The results of a lost connection may have followed the last request.
    if connection.acks is Acks.COMPLETE and calls.unacknowledged[connection_id].results:
        connection.acks = Acks.IDLE
    # Calls may follow `Attached`, so the last request has to come after that.
    if connection.acks is Acks.IDLE and connection.slot is not Slot.ATTACHING:
        connection.acks = Acks.REQUESTED_LAST
        yield _request(connection_id, calls)
    return connection.acks is Acks.COMPLETE


def acknowledged(connection_id: int, connection: Connection, calls: Calls, now: float) -> None:
    """Handles an `Ack` frame."""
    if connection.acks in (Acks.REQUESTED, Acks.REQUESTED_LAST):
        connection.acks = Acks.IDLE if connection.acks is Acks.REQUESTED else Acks.COMPLETE
        calls.acknowledged(connection_id, now)


def announce_stop(connection_id: int, connection: Connection) -> Iterator[Effect]:
    """Asks a connection's node to send the device no more calls."""
    if connection.has_device:
        yield Send(connection_id, SLOT, Stopping())


def _request(connection_id: int, calls: Calls) -> Effect:
    calls.unacknowledged[connection_id].request()
    return Send(connection_id, 0, AckRequest())
