"""Opens, replaces and closes connections.

At most one connection is the *primary*, which receives calls. When a node drains, a *next*
connection is opened alongside it and promoted once the device has attached there. The previous
primary then *retires*: it stays open until its node has confirmed the move and acknowledged the last
result. Failed connections are retried with jittered exponential backoff, as `RECONNECT` specifies for each close
code.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from .._session.backoff import EQUAL_JITTER, Backoff
from .._session.close import RECONNECT, Reconnect
from .._session.limits import RETIRE_GRACE
from .._session.messages import Attach, Attached, CloseCode, Detach, Profile, Streams
from . import acks, limits
from .admission import SLOT
from .calls import Calls
from .connection import SILENT, Connection, Phase, Slot
from .events import (
    Connecting,
    Dial,
    Drop,
    Effect,
    End,
    Lost,
    RefusedBy,
    Report,
    Send,
    State,
    Stopped,
    Waiting,
)
from .servers import Servers

DIAL = Backoff(limits.BACKOFF_MIN, limits.BACKOFF_MAX, EQUAL_JITTER)
REFUSED = Backoff(limits.REFUSED_BACKOFF_MIN, limits.SUPERSEDED_WAIT, EQUAL_JITTER)


def dial_pause(failures: int, servers: int, random: float) -> float:
    """Returns the backoff before the next dial. It doubles only after every server has been tried."""
    return DIAL.pause(failures // max(servers, 1), random)


def minute(random: float) -> float:
    """Returns a jittered delay of 60 to 90 seconds, for `Reconnect.AFTER_MINUTE`."""
    return limits.SUPERSEDED_WAIT * (1 + random / 2)


@dataclass
class Session:
    """The device's identity and profile, and the newest session that it has held."""

    namespace: str
    device_id: str
    profile: Profile
    #: The cluster that issued `newest`.
    cluster_id: str = ""
    #: The newest epoch that the device has held, or 0 if it has never attached.
    newest: int = 0
    resume_token: bytes = b""
    #: The earliest time of the next attach.
    retry_at: float = 0.0
    #: A refusal received while the device was still attached on an older connection. It is reported
    #: when that connection ends.
    unreported: tuple[CloseCode, str] | None = None
    #: The number of consecutive refusals.
    failures: int = 0
    #: True if the device has stopped permanently.
    is_over: bool = False

    def attach(self, instance: int, attach_number: int) -> Attach:
        """Builds an `Attach` without the lists of calls."""
        return Attach(
            namespace=self.namespace,
            device_id=self.device_id,
            instance=instance,
            attach_number=attach_number,
            profile=self.profile,
            cluster_id=self.cluster_id,
            newest_epoch=self.newest,
            resume_token=self.resume_token,
        )

    def attached(self, attached: Attached) -> None:
        """Records a successful attach. Epochs are comparable only within one cluster."""
        self.unreported = None
        if self.cluster_id != attached.cluster_id:
            self.cluster_id, self.newest = attached.cluster_id, 0
        if attached.epoch >= self.newest:
            self.newest, self.resume_token = attached.epoch, attached.resume_token


class Connections:
    """The connections of one device."""

    def __init__(self, servers: list[str], session: Session) -> None:
        self.session = session
        self.calls = Calls(self._report_streams)
        self._servers = Servers(servers)
        self._open: dict[int, Connection] = {}
        self._primary: int | None = None
        self._next: int | None = None
        self._last_connection = 0
        #: The earliest time of the next dial.
        self._dial_at = 0.0
        #: How long the last successful dial took.
        self._dial_duration = 0.0
        #: The number of consecutive failed connections.
        self._failures = 0
        #: The number of consecutive connections whose credentials were rejected.
        self._refusals = 0
        self._is_stopping = False
        #: True if the stopping device may reconnect to deliver its results.
        self._may_return = False

    def _needs_session(self) -> bool:
        """True if the device should be attached. A stopping device has to owe results."""
        if self.session.is_over:
            return False
        return not self._is_stopping or (self._may_return and self.calls.owes_results())

    def restore_servers(self, addresses: list[str]) -> None:
        """Adds the addresses that an earlier process learned."""
        self._servers.restore(addresses)

    def is_attached(self) -> bool:
        """True if the device is attached on any connection."""
        return any(connection.has_device for connection in self._open.values())

    def event_connection(self) -> int | None:
        """Returns the newest attached connection, or None if there is none."""
        return max((one for one, connection in self._open.items() if connection.has_device), default=None)

    def _report_streams(self, count: int) -> Iterator[Effect]:
        for connection_id, connection in self._open.items():
            if connection.has_device:
                yield Send(connection_id, SLOT, Streams(count))

    def _other_connections(self, connection_id: int) -> list[Connection]:
        """Returns the other connections that are not closing."""
        others = (other for other_id, other in self._open.items() if other_id != connection_id)
        return [other for other in others if other.phase is not Phase.ENDING]

    def _dial_due(self) -> float | None:
        """Returns the time of the next dial, which is not before the next attach, or None if no dial is needed."""
        primary = self._open.get(self._primary or 0)
        is_settled = primary is not None and primary.phase is not Phase.LEAVING
        if is_settled or self._next is not None or not self._needs_session():
            return None
        return max(self._dial_at, self.session.retry_at)

    def _dial(self, now: float, random: float) -> Iterator[Effect]:
        due = self._dial_due()
        if due is None or due > now:
            return
        server = self._servers.next(random)
        self._last_connection += 1
        if not self.is_attached():
            yield Report(Connecting(server))
        connection = Connection(server, last_received=now)
        if self._servers.take_suspicion(server):
            connection.until = now + limits.SUSPECT_DIAL_TIMEOUT + self._dial_duration
        self._open[self._last_connection] = connection
        if self._primary is None:
            self._primary = self._last_connection
        else:
            self._next = self._last_connection
        yield Dial(self._last_connection, server)

    def _promote(self, now: float) -> None:
        """Promotes the next connection to primary. If the primary is attached, waits until the next one is too."""
        new = self._open.get(self._next or 0)
        if new is None:
            return
        old = self._open.get(self._primary or 0)
        if old and (new.phase is not Phase.OPEN or (old.is_attached and not new.is_attached)):
            return
        if old:
            old.phase, old.until = Phase.RETIRING, now + RETIRE_GRACE
        self._primary, self._next = self._next, None

    def _end_idle(self, now: float) -> Iterator[Effect]:
        """Closes retiring connections without pending results, and unattached ones if no attach is due soon.

        The device learns of its new session before the old node does. Until the old node confirms
        the move, calls from it may be in transit, and closing the connection would leave them
        without a result.
        """
        soon = not self.session.is_over and self.session.retry_at <= now + limits.UNATTACHED_KEEP_OPEN
        for connection_id, connection in list(self._open.items()):
            may_end = connection.phase is Phase.RETIRING or (connection.phase is Phase.OPEN and not soon)
            if not may_end or connection.in_use or self.calls.owed_on(connection_id):
                continue
            if connection.phase is Phase.OPEN or (yield from acks.confirm_close(connection_id, connection, self.calls)):
                yield self._end(connection_id, now)

    def _leave(self, connection_id: int, now: float) -> Iterator[Effect]:
        """Arranges to replace a connection. If it is in use, it stays open until the replacement is ready."""
        connection = self._open[connection_id]
        if self._primary != connection_id and connection.phase is Phase.OPEN:
            yield self._end(connection_id, now)
        elif not connection.in_use and not self.calls.owed_on(connection_id):
            # Results may still be in transit, so `_end_idle` closes it after their acknowledgement.
            connection.phase, connection.until = Phase.RETIRING, now + RETIRE_GRACE
            self._forget_role(connection_id)
        elif connection.phase is Phase.OPEN:
            connection.phase = Phase.LEAVING

    def _end(self, connection_id: int, now: float) -> Effect:
        """Closes a connection after flushing its queued frames."""
        connection = self._open[connection_id]
        connection.phase, connection.until = Phase.ENDING, now + limits.CLOSE_TIMEOUT
        self._forget_role(connection_id)
        return End(connection_id)

    def _drop_timed_out(self, now: float, random: float) -> Iterator[Effect]:
        for connection_id, connection in list(self._open.items()):
            timeout = connection.timeout()
            if timeout is None or timeout[0] > now:
                continue
            if timeout[1] == SILENT:
                self._servers.mark_silent(connection.server)
            yield Drop(connection_id)
            yield from self._lost(Lost(connection_id, timeout[1]), now, random)

    def _lost(self, lost: Lost, now: float, random: float, advice: float | None = None) -> Iterator[Effect]:
        """Handles a lost or failed connection. `advice` is the reconnect delay that the node requested."""
        connection = self._open.pop(lost.connection, None)
        if connection is None:
            return
        self.calls.connection_lost(lost.connection, now)
        self.calls.unacknowledged.pop(lost.connection, None)
        had_role = self._forget_role(lost.connection)
        yield from self._resend_unsent()
        if not had_role or not self._needs_session():
            return
        failures = self._failures
        self._failures += 1
        if connection.lasted(now):
            self.session.failures, self._failures, failures = 0, 1, 0
        reconnect = RECONNECT[lost.code]
        if reconnect is Reconnect.NEVER or lost.is_final:
            yield from self._stop_permanently(lost.code, lost.message)
            return
        if reconnect is Reconnect.SLOWLY:
            pause = REFUSED.pause(self._refusals, random)
            self._refusals += 1
        elif reconnect is Reconnect.AFTER_MINUTE:
            pause = minute(random)
        else:
            pause = dial_pause(failures, len(self._servers), random)
        # Keep a dial time that an earlier `GoAway` has set.
        if connection.phase is not Phase.LEAVING or self._dial_at <= now:
            self._dial_at = now + (pause if advice is None else advice)
        yield from self._report_wait(lost.code, lost.message, now)

    def _replay_connection(self) -> int | None:
        """Returns the connection for the results of calls from earlier connections, if there is one."""
        primary = self._open.get(self._primary or 0)
        return self._primary if primary and primary.is_attached and primary.takes_replays else None

    def _resend_unsent(self) -> Iterator[Effect]:
        """Sends the results that a lost connection or session has left, if the device is attached elsewhere."""
        if home := self._replay_connection():
            yield from self.calls.replay_unsent(home)

    def _report_wait(self, code: CloseCode, message: str, now: float) -> Iterator[Effect]:
        """Reports that the device is waiting to reconnect, unless it is still attached."""
        session = self.session
        if not self._needs_session() or self.is_attached():
            return
        retry_in = max(session.retry_at, self._dial_at, now) - now
        was_reported = session.retry_at > now + limits.UNATTACHED_KEEP_OPEN
        state: State
        if session.unreported:
            state = RefusedBy(*session.unreported, retry_in)
            session.unreported = None
        elif was_reported:
            return
        elif RECONNECT[code] is Reconnect.SLOWLY:
            state = RefusedBy(code, message, retry_in)
        else:
            state = Waiting(message, retry_in)
        yield Report(state)

    def _stop_permanently(self, code: CloseCode, message: str) -> Iterator[Effect]:
        if not self.session.is_over:
            self.session.is_over = True
            yield Report(Stopped(code, message))

    def _detach(self, now: float) -> Iterator[Effect]:
        """Ends the session and closes all connections."""
        for connection_id, connection in list(self._open.items()):
            if connection.phase is Phase.ENDING:
                continue
            if connection.phase is Phase.DIALLING:
                yield Drop(connection_id)
                del self._open[connection_id]
                self._forget_role(connection_id)
                continue
            if connection.in_use:
                yield Send(connection_id, SLOT, Detach("the device is stopping"))
            yield self._end(connection_id, now)

    def _forget_role(self, connection_id: int) -> bool:
        """Clears a connection's role and returns True if it had one. The next connection replaces a lost primary."""
        if self._next == connection_id:
            self._next = None
            return True
        if self._primary == connection_id:
            self._primary, self._next = self._next, None
            return True
        return False

    def _take_slot(self, connection: Connection, slot: Slot, now: float) -> None:
        connection.slot, connection.since = slot, now
