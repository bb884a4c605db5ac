"""The driver of the state machine: feeds it inputs and performs its effects."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, NamedTuple

from .._core import limits
from .._core.admission import SLOT
from .._core.connections import DIAL
from .._core.core import Core
from .._core.events import (
    Abort,
    AddCredit,
    AttachedTo,
    CancelResult,
    Connecting,
    Dial,
    Discard,
    Done,
    Drop,
    Effect,
    End,
    Finished,
    Input,
    Lost,
    Produced,
    Received,
    RefusedBy,
    Renew,
    Reply,
    Report,
    RequestAck,
    SendResult,
    SetCapacity,
    SetChunkBytes,
    SetProfile,
    SetWindow,
    Start,
    State,
    Stop,
    Stopped,
    Tick,
    Waiting,
    Write,
)
from .._credentials import Tls, Token
from .._enrolment.stored_servers import StoredServers
from .._exceptions import log, reason
from .._random import RANDOM
from .._session.call_codec import decode_call, encode_reply
from .._session.codec import MalformedFrame
from .._session.limits import WINDOW_BYTES
from .._session.messages import (
    FROM_NODE,
    Ack,
    AckRequest,
    Attached,
    Call,
    CloseCode,
    Credentials,
    Event,
    FromNode,
    Hello,
    Ping,
    Pong,
    Welcome,
    decode_frame,
)
from .._version import __version__
from .._websocket.frames import BINARY
from .action import Action
from .dial import Dialler
from .handlers import Handlers, Run
from .kept_events import KeptEvents
from .link import Link
from .output import Output
from .services import Services, SessionClient

if TYPE_CHECKING:
    from .._enrolment.device_key import DeviceKey


class Options(NamedTuple):
    """The arguments of `Device.serve` that apply to every connection."""

    token: Token
    tls: Tls
    #: The heartbeat interval to request, or None for the node's default.
    heartbeat: float | None
    compression: bool
    #: The configured servers, and the holder of the client for the device's own calls.
    servers: list[str]
    services: Services
    #: Replaces `token` if the device enrols.
    key: DeviceKey | None = None


class Worker:
    """Runs a device until it has stopped."""

    def __init__(self, core: Core, actions: dict[str, Action], labels: dict[str, str], options: Options) -> None:
        self._core = core
        self._options = options
        self._token = options.token
        self._key = options.key
        store = options.key.server_store if options.key else None
        self._stored_servers = StoredServers(store, options.servers) if store else None
        self._dialler = Dialler(options.token, options.tls, options.key)
        self._compresses = options.compression
        self._hello = Hello(
            protocol_min=limits.PROTOCOL,
            protocol_max=limits.PROTOCOL,
            agent=f"rollcall-python/{__version__}",
            credit=True,
            window_bytes=WINDOW_BYTES,
            heartbeat_interval=options.heartbeat,
            streams=True,
            resends=True,
            acks=True,
        )
        self._loop = asyncio.get_running_loop()
        self._process = os.getpid()
        self._actions = actions
        self._labels = labels
        self._handlers = Handlers(actions, core.session.profile.capacity, self._finished, self._output_for)
        self._max_payload = core.max_payload
        self._links: dict[int, Link] = {}
        #: The link on which events are sent. Other threads read this attribute.
        self._event_link: Link | None = None
        self._events = KeptEvents()
        self._timer: asyncio.TimerHandle | None = None
        #: Token renewals in progress, at most one per connection.
        self._renewals: dict[int, asyncio.Task[None]] = {}
        self._done: asyncio.Future[None] = self._loop.create_future()
        self.state: State = Waiting("not started", 0)

    async def run(self) -> None:
        """Runs the device, and returns when it has stopped."""
        try:
            if self._stored_servers:
                self._stored_servers.load(lambda addresses: self._schedule(partial(self._restore_servers, addresses)))
            self._publish_profile()
            # Unlike `await`, this does not cancel the future if this task is cancelled.
            await asyncio.wait([self._done])
            self._done.result()
        except asyncio.CancelledError:
            # Detach before exiting, so that callers do not wait for the device to resume.
            self.handle(Stop(0))
            await asyncio.wait([self._done], timeout=limits.CLOSE_TIMEOUT)
            await self._handlers.clean_up()
            raise
        else:
            await self._handlers.clean_up()
        finally:
            if self._timer:
                self._timer.cancel()
            for link in self._links.values():
                link.drop()
            for renewal in self._renewals.values():
                renewal.cancel()
            self._handlers.close()
            self._options.services.replace(None)
            if self._key:
                self._key.close()
            if self._stored_servers:
                self._stored_servers.close()

    def stop(self, grace: float | None) -> None:
        """Ends the session once running handlers have finished, or after `grace` seconds if set. Thread-safe."""
        self._schedule(lambda: self.handle(Stop(grace)))

    def profile_changed(self) -> None:
        """Announces the current actions and labels. Thread-safe."""
        self._schedule(self._publish_profile)

    def emit(self, event: Event) -> bool:
        """Queues an event, and returns False if it was dropped. Thread-safe."""
        if self._event_link is None or os.getpid() != self._process or not self._events.accept(event):
            return False
        return self._schedule(self._emitted)

    def _emitted(self) -> None:
        self._queue_events()
        self._request_event_ack(limits.EVENT_ACK_BYTES)

    def _queue_events(self) -> None:
        """Moves the unsent events to the send queue, if the device has a session."""
        link = self._event_link
        while link and (event := self._events.send_next(link.id)):
            link.queue.push(SLOT, event)
            link.wake()

    def _request_event_ack(self, size: int) -> None:
        if self._event_link and self._events.needs_ack(self._event_link.id, size):
            self.handle(RequestAck(self._event_link.id))

    def _schedule(self, callback: Callable[[], None]) -> bool:
        """Schedules `callback` on the event loop. Returns False if the loop is closed or this is a forked child."""
        if os.getpid() != self._process:
            return False
        try:
            self._loop.call_soon_threadsafe(callback)
        except RuntimeError:
            return False
        return True

    def _restore_servers(self, addresses: list[str]) -> None:
        # Spread the devices of a failed node over the remaining ones.
        RANDOM.shuffle(addresses)
        self._core.restore_servers(addresses)

    def _publish_profile(self) -> None:
        # Copy the actions and labels, because other threads may change them.
        actions = self._actions.copy()
        descriptions = {name: action.description for name, action in actions.items() if action.description}
        self.handle(SetProfile(list(actions), descriptions, self._labels.copy()))

    def handle(self, event: Input) -> None:
        """Feeds an input to the state machine and performs the resulting effects."""
        try:
            self._step(event)
        except Exception as error:  # noqa: BLE001 `run` raises it
            self._crash(error)

    def _crash(self, error: Exception) -> None:
        """Makes `run` raise `error`, because a device must not go on without its state machine."""
        if not self._done.done():
            self._done.set_exception(error)

    def _received(self, link: Link, messages: list[tuple[int, bytes]]) -> None:
        """Handles the frames of one read."""
        now = self._loop.time()
        if not messages:
            self._core.bytes_received(link.id, now)
        admit = self._core.plain.admit
        try:
            for opcode, message in messages:
                if opcode != BINARY:
                    raise MalformedFrame("unexpected text message")
                slot = SLOT
                body: FromNode | None = decode_call(message)
                if body is None:
                    slot, body = decode_frame(FROM_NODE, message)
                if type(body) is Call and slot == SLOT and (call_id := admit(link.id, body, now)):
                    self._start(link, now, call_id, body, None if body.remaining is None else now + body.remaining)
                elif body is not None and not link.observe(body, now):
                    self._step(Received(link.id, slot, body), link)
                    self._request_event_ack(0 if isinstance(body, Ping) else limits.EVENT_ACK_BYTES)
        except MalformedFrame as error:
            link.fail(f"carried a malformed frame: {error}")
        except Exception as error:  # noqa: BLE001 `run` raises it
            self._crash(error)
        link.active_until = now + limits.IDLE_THRESHOLD
        self._handlers.schedule_turn()

    def _start(
        self, link: Link, now: float, call_id: int, call: Call, deadline: float | None, may_stream: bool = False
    ) -> None:
        action = self._handlers.action_of(call.action)
        if action and (now < action.slow_until or now > link.active_until):
            # The handler may block the event loop, and so delay the response to a ping from the
            # node.
            link.show_life()
        compress_up_to = self._max_payload if call.accept_gzip and self._compresses else 0
        self._handlers.start(Run(call_id, call, action, now, deadline, compress_up_to, may_stream))

    def _output_for(self, run: Run, reply: Reply) -> Output:
        """Creates the destination for a generator's pieces. Thread-safe."""
        return Output(reply, self._loop, partial(self._produced, run) if run.may_stream else None, self._max_payload)

    def _produced(self, run: Run, output: Reply) -> None:
        """Sends a handler's output. From the first output on, the call's deadline does not apply."""
        run.deadline = None
        if run.timer:
            run.timer.cancel()
        self.handle(Produced(run.call_id, output))
        # Write immediately, because the generator's next step may block the event loop.
        for link in list(self._links.values()):
            link.flush()

    def _finished(self, runs: list[Run], now: float) -> None:
        """Sends the results of the handlers that finished in one turn of the event loop."""
        plain = self._core.plain
        link = self._links.get(plain.connection_id)
        # A reply must not overtake the events that its handler has emitted, or other queued frames.
        self._queue_events()
        is_direct = link is not None and not len(link.queue)
        for run in runs:
            reply = run.outcome
            if (
                link
                and is_direct
                and link.is_writable
                and type(reply) is Reply
                and not reply.metadata
                and plain.finish(run.request, reply.payload, reply.content_type, now)
            ):
                link.send(encode_reply(run.request, reply.payload, reply.content_type))
            else:
                self.handle(Finished(run.call_id, reply))
        for link in list(self._links.values()):
            link.flush()

    def _step(self, event: Input, source: Link | None = None) -> None:
        """Processes one input. `source` is the link on which it was received."""
        if isinstance(event, Lost):
            self._links.pop(event.connection, None)
            self._events.lost(event.connection)
        elif isinstance(event, Received) and isinstance(event.body, Ack):
            self._events.acknowledged(event.connection)
        elif isinstance(event, Received) and isinstance(event.body, Welcome) and self._stored_servers:
            self._stored_servers.save(event.body.device_addrs)
        now = self._loop.time()
        for effect in self._core.handle(event, now, RANDOM.random()):
            if source and isinstance(effect, Start):
                self._start(source, now, *effect)
            else:
                self._perform(effect)
        self._max_payload = self._core.max_payload
        self._event_link = self._links.get(self._core.event_connection() or 0)
        if isinstance(event, Received) and isinstance(event.body, Attached) and source is self._event_link:
            self._events.attached(event.connection, event.body.next_event)
        self._queue_events()
        wake_at = self._core.wake_at()
        # An early tick is harmless, so the timer is only ever moved earlier.
        if wake_at is not None and (self._timer is None or wake_at < self._timer.when()):
            if self._timer:
                self._timer.cancel()
            self._timer = self._loop.call_at(wake_at, self._tick)

    def _tick(self) -> None:
        self._timer = None
        self.handle(Tick())

    def _perform(self, effect: Effect) -> None:
        if isinstance(effect, Write):
            self._write(self._links[effect.connection], effect)
        elif isinstance(effect, Abort):
            self._handlers.abort(effect.call)
        elif isinstance(effect, SetCapacity):
            self._handlers.set_capacity(effect.call, effect.capacity)
        elif isinstance(effect, Report):
            self._report(effect.state)
        elif isinstance(effect, Done):
            self._done.set_result(None)
        elif isinstance(effect, Dial):
            self._links[effect.connection] = Link(*effect, self._dialler, self._hello, self.handle, self._received)
        elif isinstance(effect, Drop):
            self._links.pop(effect.connection).drop()
            self._events.lost(effect.connection)
        elif isinstance(effect, Renew):
            connection = effect.connection
            if connection not in self._renewals:
                self._renewals[connection] = task = self._loop.create_task(self._renew(connection))
                task.add_done_callback(lambda _: self._renewals.pop(connection))

    def _write(self, link: Link, effect: Write) -> None:
        if isinstance(effect, SetChunkBytes):
            link.queue.set_chunk_bytes(effect.chunk_bytes)
        elif isinstance(effect, AddCredit):
            link.queue.add_credit(SLOT, effect.tag, effect.amount)
        elif isinstance(effect, CancelResult):
            link.queue.cancel(SLOT, effect.tag)
        elif isinstance(effect, SetWindow):
            link.queue.set_window(effect.size)
        elif isinstance(effect, Discard):
            link.queue.discard(SLOT)
        elif isinstance(effect, SendResult):
            link.queue.push_result(SLOT, effect.call, effect.result)
        elif isinstance(effect, End):
            link.end()
        elif isinstance(effect.body, AckRequest):
            self._events.ack_requested(link.id)
            link.queue.request_ack()
        elif isinstance(effect.body, (Pong, Ack)):
            link.queue.push_first(effect.slot, effect.body)
        else:
            link.queue.push(effect.slot, effect.body)
        link.wake()

    async def _renew(self, connection: int) -> None:
        """Sends the current token. A failure to get one is retried for as long as the connection lasts."""
        for failures in count():
            if connection not in self._links:
                return
            renewal = self._key.renew(self._links[connection].server) if self._key else self._token.get_async()
            try:
                token = await asyncio.wait_for(renewal, limits.TOKEN_TIMEOUT)
            except Exception as error:  # noqa: BLE001 the program's function may fail in any way
                log.warning("failed to renew the token of %s: %s", self._core.session.device_id, reason(error))
                await asyncio.sleep(DIAL.pause(failures, RANDOM.random()))
                continue
            link = self._links.get(connection)
            if link and token:
                link.queue.push(0, Credentials(token))
                link.wake()
            return

    def _publish_session(self) -> None:
        options, client = self._options, None
        if isinstance(self.state, AttachedTo) and (link := self._links.get(self._core.event_connection() or 0)):
            servers = list(dict.fromkeys([link.server, *options.servers]))
            token = Token(self._key.sign, None) if self._key else options.token
            client = SessionClient(servers, self._core.session, token, options.tls)
        options.services.replace(client)

    def _report(self, state: State) -> None:
        self.state = state
        # Deferred, because the state machine is in the middle of a step.
        self._loop.call_soon(self._publish_session)
        session = self._core.session
        device = session.device_id
        if self._key and isinstance(state, AttachedTo):
            self._key.attached(session.cluster_id, session.newest, session.resume_token)
        elif self._key and isinstance(state, RefusedBy) and state.code is CloseCode.UNAUTHENTICATED:
            self._key.rejected()
        if isinstance(state, Connecting):
            log.info("%s is connecting to %s", device, state.server)
        elif isinstance(state, AttachedTo):
            log.info("%s is attached to node %s, epoch %d", device, state.node, state.epoch)
        elif isinstance(state, Waiting):
            log.warning("%s is not connected: %s; retrying in %.1f s", device, state.why, state.retry_in)
        elif isinstance(state, RefusedBy):
            why = f"{state.code.name}: {state.message!r}"
            log.warning("%s was refused: %s; retrying in %.1f s", device, why, state.retry_in)
        elif isinstance(state, Stopped) and state.code is not None:
            log.error("%s has stopped: %s: %r", device, state.code.name, state.message)
        else:
            log.info("%s has stopped", device)
