"""The entry point of the state machine: input dispatch, the session lifecycle and shutdown.

Each input is processed in two steps. `_take` applies the input to the state, and `_settle` then
performs whatever has become due: timeouts, attaches, profile updates, dials and shutdown.
The driver may bypass both steps for the calls that `PlainCalls` accepts.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from dataclasses import replace
from enum import Enum, auto
from typing import NamedTuple

from .._session.backoff import advised
from .._session.close import RECONNECT, Reconnect
from .._session.limits import PAYLOAD_BYTES, RESUME_WINDOW
from .._session.messages import (
    Ack,
    AckRequest,
    Attached,
    AttachRefused,
    Call,
    Cancel,
    Chunk,
    CloseCode,
    Closed,
    Credit,
    GoAway,
    Missing,
    Ping,
    Pong,
    Reauth,
    Resend,
    Superseded,
    Update,
    Updated,
    Welcome,
    Window,
    known,
)
from . import acks, limits
from .admission import SLOT, Admission, Route
from .connection import Connection, Phase, Slot
from .connections import REFUSED, Connections, Session, dial_pause, minute
from .events import (
    AddCredit,
    AttachedTo,
    CancelResult,
    Connected,
    Discard,
    Done,
    Drop,
    Effect,
    Finished,
    Input,
    Lost,
    Produced,
    Received,
    RefusedBy,
    Renew,
    Report,
    RequestAck,
    Send,
    SetChunkBytes,
    SetProfile,
    SetWindow,
    Stop,
    Stopped,
    Tick,
    Written,
)
from .plain_calls import PlainCalls


class _Stopping(Enum):
    #: Waits for the accepted calls, until their deadlines. The grace period begins afterwards.
    CALLS = auto()
    HANDLERS = auto()
    DETACHING = auto()
    DONE = auto()


class _Refusal(NamedTuple):
    """The common fields of the frames that refuse or end a session."""

    code: CloseCode
    message: str
    retry_after: float | None = None
    try_addrs: tuple[str, ...] = ()


class Core(Connections):
    """The state machine of one device."""

    def __init__(self, instance: int, servers: list[str], session: Session) -> None:
        super().__init__(servers, session)
        self.plain = PlainCalls(self.calls)
        #: The size limit for replies, from the latest `Welcome`.
        self.max_payload = PAYLOAD_BYTES
        self._instance = instance
        self._attach_number = 0
        self._update_number = 0
        self._stopping: _Stopping | None = None
        #: The deadline of an awaited call, or the end of the grace period.
        self._stop_at = 0.0

    def handle(self, event: Input, now: float, random: float) -> list[Effect]:
        """Processes one input and returns the effects to perform. `random` is between 0 and 1."""
        self.plain.close()
        effects = [*self._take(event, now, random), *self._settle(now, random), *self.calls.give_credit()]
        if len(self._open) == 1 and self._stopping is None:
            ((connection_id, connection),) = self._open.items()
            if connection.phase is Phase.OPEN and connection.is_attached:
                self.plain.open(connection_id, connection, self.session.profile, self.session.newest)
        return effects

    def wake_at(self) -> float | None:
        """Returns the time at which the driver must send a `Tick`, or None if no timer is pending."""
        times = [timeout[0] for connection in self._open.values() if (timeout := connection.timeout())]
        if self.calls.streams.wake_at is not None:
            times.append(self.calls.streams.wake_at)
        if self._stopping in (_Stopping.CALLS, _Stopping.HANDLERS):
            times.append(self._stop_at)
        if self._needs_session():
            due = self._dial_due()
            times += [] if due is None else [due]
            times += [self.session.retry_at for _ in self._attachable()]
        return min(times, default=None)

    def bytes_received(self, connection_id: int, now: float) -> None:
        """Records that part of a frame has arrived, which counts as a heartbeat."""
        if connection := self._open.get(connection_id):
            connection.last_received = now

    def _take(self, event: Input, now: float, random: float) -> Iterator[Effect]:
        if isinstance(event, Tick):
            self.calls.expire(now)
            yield from self.calls.streams.expire(now)
        elif isinstance(event, Connected):
            connection = self._open.get(event.connection)
            if connection and connection.phase is Phase.DIALLING:
                connection.phase, connection.until = Phase.GREETING, now + limits.WELCOME_TIMEOUT
                self._dial_duration = min(now - connection.last_received, limits.DIAL_TIMEOUT)
                connection.last_received = now
        elif isinstance(event, Lost):
            yield from self._lost(event, now, random)
        elif isinstance(event, Received):
            yield from self._received(event, now, random)
        elif isinstance(event, (Finished, Produced)):
            home = self._replay_connection()
            if isinstance(event, Finished):
                yield from self.calls.finished(event.call, event.outcome, self.max_payload, home, now)
            else:
                yield from self.calls.produced(event.call, event.output, self.max_payload, home, now)
        elif isinstance(event, Written):
            self.calls.written(event.call, now)
        elif isinstance(event, RequestAck):
            yield from acks.request(event.connection, self._open[event.connection], self.calls)
        elif isinstance(event, SetProfile):
            profile = replace(
                self.session.profile, actions=event.actions, descriptions=event.descriptions, labels=event.labels
            )
            if profile != self.session.profile:
                self.session.profile = profile
        else:
            yield from self._stop(event, now)

    def _settle(self, now: float, random: float) -> Iterator[Effect]:
        """Performs the work that is due in the current state. Runs after every input."""
        yield from self._drop_timed_out(now, random)
        self._promote(now)
        yield from self._attach(now)
        if self._stopping is None:
            yield from self._update()
        yield from self._end_idle(now)
        yield from self._dial(now, random)
        if self.session.is_over:
            yield from self._stop(Stop(0), now)
        if self._stopping is not None:
            yield from self._settle_stop(now)

    def _attachable(self) -> Iterator[tuple[int, Connection]]:
        """Yields the connections on which the device can attach."""
        if self._needs_session():
            for connection_id in (self._primary, self._next):
                connection = self._open.get(connection_id or 0)
                if connection_id and connection and connection.phase is Phase.OPEN and connection.slot is Slot.FREE:
                    yield connection_id, connection

    def _attach(self, now: float) -> Iterator[Effect]:
        if self.session.retry_at > now:
            return
        for connection_id, connection in list(self._attachable()):
            self._take_slot(connection, Slot.ATTACHING, now)
            connection.profile, connection.pending_update = self.session.profile, None
            self._attach_number += 1
            attach = self.session.attach(self._instance, self._attach_number)
            self.calls.list_in(attach, now)
            # The lists are incomplete while calls can still arrive on an older connection.
            attach.lists_all &= self._is_only_session(connection_id)
            attach.stopping = self._is_stopping
            yield Send(connection_id, SLOT, attach)

    def _is_only_session(self, connection_id: int) -> bool:
        """True if no call can arrive on another connection."""
        return all(other.slot is Slot.FREE for other in self._other_connections(connection_id))

    def _update(self) -> Iterator[Effect]:
        """Sends a changed profile. Nodes commit Updates concurrently, so only one at a time may be unconfirmed."""
        for connection_id, connection in self._open.items():
            takes_update = connection.is_attached and connection.phase is Phase.OPEN
            if takes_update and connection.pending_update is None and connection.profile is not self.session.profile:
                sent, connection.profile = connection.profile, self.session.profile
                # A later change may have undone an earlier one.
                if sent != connection.profile:
                    self._update_number += 1
                    connection.pending_update = self._update_number
                    yield Send(connection_id, SLOT, Update(self._update_number, self.session.profile))

    def _stop(self, stop: Stop, now: float) -> Iterator[Effect]:
        if self._stopping is None:
            self._is_stopping = True
            self._stopping = _Stopping.CALLS
            # An idle device that has already failed to reach every server does not wait for them.
            is_offline = self._failures > len(self._servers)
            is_due = self.session.retry_at <= now + limits.UNATTACHED_KEEP_OPEN
            self._may_return = self.is_attached() or (is_due and (not is_offline or len(self.calls) > 0))
            for connection_id, connection in self._open.items():
                yield from acks.announce_stop(connection_id, connection)
        if self._stopping is _Stopping.CALLS and stop.grace is not None:
            self._stopping, self._stop_at = _Stopping.HANDLERS, now + stop.grace

    def _confirm_close_of_all(self) -> Generator[Effect, None, bool]:
        is_confirmed = True
        for connection_id, connection in self._open.items():
            is_confirmed &= yield from acks.confirm_close(connection_id, connection, self.calls)
        return is_confirmed

    def _settle_stop(self, now: float) -> Iterator[Effect]:
        """Advances shutdown: waits for handlers and acknowledgements, sends `Detach`, and waits for the close."""
        if self._stopping is _Stopping.CALLS:
            if deadline := self.calls.awaited_deadline(now):
                self._stop_at = deadline
            else:
                self._stopping, self._stop_at = _Stopping.HANDLERS, now + limits.STOP_GRACE
        owes_results = len(self.calls) > 0 or (not self.is_attached() and self._needs_session())
        if self._stopping is _Stopping.HANDLERS and (
            now >= self._stop_at or (not owes_results and (yield from self._confirm_close_of_all()))
        ):
            self._stopping = _Stopping.DETACHING
            self._may_return = False
            yield from self.calls.abort_all()
            yield from self._detach(now)
        if self._stopping is _Stopping.DETACHING and not self._open:
            self._stopping = _Stopping.DONE
            if not self.session.is_over:
                self.session.is_over = True
                yield Report(Stopped())
            yield Done()

    def _received(self, event: Received, now: float, random: float) -> Iterator[Effect]:
        connection_id, slot, body = event
        connection = self._open.get(connection_id)
        # A closing connection cannot carry responses, so ignore its frames.
        if connection is None or connection.phase is Phase.ENDING:
            return
        connection.last_received = now
        if isinstance(body, Ping):
            yield Send(connection_id, 0, Pong(body.number))
            yield from acks.request_for_results(connection_id, connection, self.calls)
        elif isinstance(body, AckRequest):
            yield Send(connection_id, 0, Ack(int(now * 1000)))
        elif isinstance(body, Ack):
            acks.acknowledged(connection_id, connection, self.calls, now)
        elif isinstance(body, Welcome):
            yield from self._welcome(connection_id, connection, body)
        elif isinstance(body, GoAway):
            yield from self._go_away(connection_id, connection, body, now, random)
        elif isinstance(body, Reauth):
            yield Renew(connection_id)
        elif isinstance(body, Window):
            yield SetWindow(connection_id, body.size)
        elif slot != SLOT:
            # This package uses only one slot.
            return
        elif isinstance(body, Call):
            session = self.session
            admission = Admission(session.profile, session.newest, connection.max_payload, self._is_stopping)
            yield from self.calls.call(Route(connection_id, body.tag), body, admission, now)
        elif isinstance(body, Chunk):
            try:
                yield from self.calls.chunk(Route(connection_id, body.tag), body, now)
            except ValueError as error:
                yield Drop(connection_id)
                yield from self._lost(Lost(connection_id, str(error)), now, random)
        elif isinstance(body, Cancel):
            caller = Route(connection_id, body.tag) if body.tag else body.token
            yield from self.calls.cancel(caller, connection_id, now)
            if body.tag:
                yield CancelResult(connection_id, body.tag)
        elif isinstance(body, Resend):
            yield from self.calls.replay_requested(connection_id, body.tokens)
            if self._is_only_session(connection_id) and (tokens := self.calls.unknown(body.tokens, now)):
                yield Send(connection_id, SLOT, Missing(tokens, body.epoch))
        elif isinstance(body, Credit):
            yield AddCredit(connection_id, body.tag, body.amount)
        elif isinstance(body, Attached):
            yield from self._attached(connection_id, connection, body, now)
        elif isinstance(body, Updated):
            if body.update_number == connection.pending_update:
                connection.pending_update = None
        elif isinstance(body, AttachRefused):
            refusal = _Refusal(known(CloseCode, body.code), body.message, body.retry_after, tuple(body.try_addrs))
            yield from self._refused(connection_id, connection, refusal, now, random)
        elif isinstance(body, Closed):
            refusal = _Refusal(known(CloseCode, body.code), body.message, body.retry_after)
            yield from self._refused(connection_id, connection, refusal, now, random)
        elif isinstance(body, Superseded):
            yield from self._superseded(connection_id, connection, body, now, random)

    def _welcome(self, connection_id: int, connection: Connection, welcome: Welcome) -> Iterator[Effect]:
        if connection.phase not in (Phase.DIALLING, Phase.GREETING):
            return
        connection.welcome(welcome)
        self.max_payload = connection.max_payload
        self._refusals = 0
        window = RESUME_WINDOW if welcome.resume_window is None else welcome.resume_window
        self.calls.remember_for(connection.heartbeat, window)
        self._servers.learn(welcome.device_addrs)
        yield SetChunkBytes(connection_id, connection.chunk_bytes)

    def _attached(self, connection_id: int, connection: Connection, attached: Attached, now: float) -> Iterator[Effect]:
        if not connection.in_use:
            return
        was_attached = connection.is_attached
        self.session.attached(attached)
        yield Report(AttachedTo(connection.node, attached.epoch))
        if not was_attached:
            self._take_slot(connection, Slot.ATTACHED, now)
            if self._is_stopping:
                yield from acks.announce_stop(connection_id, connection)
        if self.calls.streams.count:
            yield from self._report_streams(self.calls.streams.count)
        if was_attached:
            # The node has re-registered. The session continues under a new epoch, and no result was
            # lost.
            if connection.pending_update is not None:
                # The node does not confirm an `Update` for the previous epoch, so resend it.
                connection.profile = connection.pending_update = None
            return
        self._servers.good(connection.server)
        connection.takes_replays = attached.resumed or attached.replay
        if connection.takes_replays:
            yield from self.calls.replay_unsent(connection_id)

    def _refused(
        self, connection_id: int, connection: Connection, refusal: _Refusal, now: float, random: float
    ) -> Iterator[Effect]:
        """Handles a refused attach or a closed session according to its close code."""
        if connection.slot is Slot.FREE:
            return
        session = self.session
        if connection.lasted(now):
            session.failures = 0
        was_open = connection.slot is not Slot.ATTACHING
        connection.slot = Slot.FREE
        self.calls.connection_lost(connection_id, now)
        if was_open:
            # The results are buffered for replay. Drop their queued chunks, because the next
            # session in this slot reuses the tags.
            yield Discard(connection_id)
        if session.is_over:
            return
        if was_open and any(other.in_use for other in self._other_connections(connection_id)):
            # The device has moved to another connection, so this close was expected.
            connection.slot = Slot.OVER
            yield from self._resend_unsent()
            return
        reconnect = RECONNECT[refusal.code]
        if reconnect is Reconnect.NEVER:
            yield from self._stop_permanently(refusal.code, refusal.message)
            return
        if refusal.retry_after is not None:
            wait = advised(refusal.retry_after, random)
        elif reconnect is Reconnect.AFTER_MINUTE:
            wait = minute(random)
        elif reconnect is Reconnect.SLOWLY:
            wait = REFUSED.pause(session.failures, random)
        else:
            wait = dial_pause(session.failures, len(self._servers), random)
        session.failures += 1
        session.retry_at = now + wait
        self._may_return &= wait <= limits.UNATTACHED_KEEP_OPEN
        if self.is_attached():
            session.unreported = (refusal.code, refusal.message)
        else:
            yield Report(RefusedBy(refusal.code, refusal.message, wait))
        if reconnect is Reconnect.ELSEWHERE or refusal.try_addrs:
            self._servers.avoid(connection.server)
            self._servers.prefer(list(refusal.try_addrs), random)
            yield self._end(connection_id, now)

    def _superseded(
        self, connection_id: int, connection: Connection, superseded: Superseded, now: float, random: float
    ) -> Iterator[Effect]:
        message = f"a newer session of the device exists, epoch {superseded.winner_epoch}"
        if not superseded.same_instance:
            refusal = _Refusal(CloseCode.SUPERSEDED, message)
            yield from self._refused(connection_id, connection, refusal, now, random)
            return
        if not connection.in_use:
            return
        # The slot still delivers results, but cannot be reused.
        connection.slot = Slot.OVER
        if not any(other.in_use for other in self._other_connections(connection_id)):
            # The connection of the newer session was lost before `Attached` arrived. Only a new
            # connection has a free slot.
            self._dial_at = now + dial_pause(0, len(self._servers), random)
            yield from self._leave(connection_id, now)
            yield from self._report_wait(CloseCode.UNSPECIFIED, message, now)

    def _go_away(
        self, connection_id: int, connection: Connection, go_away: GoAway, now: float, random: float
    ) -> Iterator[Effect]:
        """Handles `GoAway`. If the node is draining, a new connection is opened before this one closes."""
        if connection.phase is Phase.RETIRING:
            return
        code = known(CloseCode, go_away.code)
        # A repeated `GoAway` reschedules the reconnect.
        lasts = connection.phase in (Phase.OPEN, Phase.LEAVING)
        is_graceful = code is CloseCode.GOING_AWAY and lasts and self._primary == connection_id
        if is_graceful:
            connection.phase = Phase.LEAVING
        if RECONNECT[code] is Reconnect.ELSEWHERE:
            self._servers.avoid(connection.server)
        self._servers.prefer(go_away.prefer_addrs, random)
        advice = advised(go_away.reconnect_after, random) if go_away.reconnect_after else None
        if is_graceful:
            own = dial_pause(0, len(self._servers), random)
            self._dial_at = now + (own if advice is None else advice)
            return
        message = f"{connection.server} is ending the connection: {go_away.message}"
        yield Drop(connection_id)
        yield from self._lost(Lost(connection_id, message, code), now, random, advice)
