"""The driver of the state machine: feeds it inputs and performs its effects."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from itertools import count

from .._core import limits
from .._core.admission import SLOT
from .._core.connections import DIAL
from .._core.core import Core
from .._core.events import (
    Abort,
    AddCredit,
    Agree,
    AttachedTo,
    Connecting,
    Dial,
    Discard,
    Done,
    Drop,
    Effect,
    End,
    Input,
    Lost,
    RefusedBy,
    Renew,
    Report,
    Send,
    SendResult,
    SetActions,
    Start,
    State,
    Stop,
    Stopped,
    Tick,
    Waiting,
)
from .._credentials import Tls, Token
from .._exceptions import log, reason
from .._random import RANDOM
from .._session.messages import Credentials, Event, Pong
from .handlers import Action, Handlers
from .link import Link


class Worker:
    """Runs a device until it has stopped."""

    def __init__(self, core: Core, actions: dict[str, Action], token: Token, tls: Tls) -> None:
        self._core, self._token, self._tls = core, token, tls
        self._loop = asyncio.get_running_loop()
        self._process = os.getpid()
        self._actions = actions
        self._handlers = Handlers(actions, core.session.profile.capacity, self.handle)
        self._links: dict[int, Link] = {}
        #: The link on which events are sent. Other threads read this attribute.
        self._event_link: Link | None = None
        self._timer: asyncio.TimerHandle | None = None
        #: Token renewals in progress, at most one per connection.
        self._renewals: dict[int, asyncio.Task[None]] = {}
        self._done: asyncio.Future[None] = self._loop.create_future()
        self.state: State = Waiting("not started", 0)

    async def run(self) -> None:
        """Runs the device, and returns when it has stopped."""
        try:
            self._publish_actions()
            # Unlike `await`, this does not cancel the future if this task is cancelled.
            await asyncio.wait([self._done])
            self._done.result()
        except asyncio.CancelledError:
            # Detach before exiting, so that callers do not wait for the device to resume.
            self.handle(Stop(0))
            await asyncio.wait([self._done], timeout=limits.CLOSE_TIMEOUT)
            raise
        finally:
            if self._timer:
                self._timer.cancel()
            for link in self._links.values():
                link.drop()
            for renewal in self._renewals.values():
                renewal.cancel()
            self._handlers.close()

    def stop(self, grace: float) -> None:
        """Ends the session once running handlers have finished, or after `grace` seconds. Thread-safe."""
        self._schedule(lambda: self.handle(Stop(grace)))

    def actions_changed(self) -> None:
        """Announces actions that were added. Thread-safe."""
        self._schedule(self._publish_actions)

    def emit(self, event: Event) -> bool:
        """Queues an event, and returns False if it was dropped. Thread-safe."""
        link = self._event_link
        if link is None or os.getpid() != self._process or not link.event_room.take(event):
            return False
        return self._schedule(lambda: link.emit(event))

    def _schedule(self, callback: Callable[[], None]) -> bool:
        """Schedules `callback` on the event loop. Returns False if the loop is closed or this is a forked child."""
        if os.getpid() != self._process:
            return False
        try:
            self._loop.call_soon_threadsafe(callback)
        except RuntimeError:
            return False
        return True

    def _publish_actions(self) -> None:
        self.handle(SetActions(list(self._actions)))

    def handle(self, event: Input) -> None:
        """Feeds an input to the state machine and performs the resulting effects."""
        try:
            self._step(event)
        except Exception as error:  # noqa: BLE001 `run` raises it: a device must not go on without its state machine
            if not self._done.done():
                self._done.set_exception(error)

    def _step(self, event: Input) -> None:
        if isinstance(event, Lost):
            self._links.pop(event.connection, None)
        for effect in self._core.handle(event, self._loop.time(), RANDOM.random()):
            self._perform(effect)
        self._event_link = self._links.get(self._core.event_connection() or 0)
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
        if isinstance(effect, Start):
            self._handlers.start(*effect)
        elif isinstance(effect, Abort):
            self._handlers.abort(effect.call)
        elif isinstance(effect, Report):
            self._report(effect.state)
        elif isinstance(effect, Done):
            self._done.set_result(None)
        elif isinstance(effect, Dial):
            self._links[effect.connection] = Link(*effect, self._token, self._tls, self.handle)
        elif isinstance(effect, Drop):
            self._links.pop(effect.connection).drop()
        elif isinstance(effect, Renew):
            connection = effect.connection
            if connection not in self._renewals:
                self._renewals[connection] = task = self._loop.create_task(self._renew(connection))
                task.add_done_callback(lambda _: self._renewals.pop(connection))
        else:
            self._write(self._links[effect.connection], effect)

    def _write(self, link: Link, effect: Agree | AddCredit | Discard | Send | SendResult | End) -> None:
        if isinstance(effect, Agree):
            link.queue.agree(effect.chunk_bytes, on_credit=effect.on_credit)
        elif isinstance(effect, AddCredit):
            link.queue.add_credit(SLOT, effect.tag, effect.amount)
        elif isinstance(effect, Discard):
            link.queue.discard(SLOT)
        elif isinstance(effect, SendResult):
            link.queue.push_result(SLOT, effect.call, effect.result)
        elif isinstance(effect, End):
            link.end()
        elif isinstance(effect.body, Pong):
            link.queue.push_first(effect.slot, effect.body)
        else:
            link.queue.push(effect.slot, effect.body)
        link.wake()

    async def _renew(self, connection: int) -> None:
        """Sends the current token. A failure to get one is retried for as long as the connection lasts."""
        for failures in count():
            if connection not in self._links:
                return
            try:
                token = await asyncio.wait_for(self._token.get_async(), limits.TOKEN_TIMEOUT)
            except Exception as error:  # noqa: BLE001 the program's function may fail in any way
                log.warning("failed to renew the token of %s: %s", self._core.session.device_id, reason(error))
                await asyncio.sleep(DIAL.pause(failures, RANDOM.random()))
                continue
            link = self._links.get(connection)
            if link and token:
                link.queue.push(0, Credentials(token))
                link.wake()
            return

    def _report(self, state: State) -> None:
        self.state = state
        device = self._core.session.device_id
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
