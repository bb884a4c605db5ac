"""The call table: admits calls, tracks them until their results are sent, and keeps results for replay.

A call is `RECEIVING` until its payload is complete, `RUNNING` while its handler runs, and
`REPLYING` until its result is written; a cancellation moves a running call to `STOPPING`. It holds
one unit of the device's capacity throughout. A duplicate of an idempotent call joins the running
execution or gets the cached result instead.

Handlers keep running when their connection is lost. Their results are buffered, and replayed by
call token after the next attach. `Attach` lists the running and finished calls, so that the node
can determine which calls never started.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator

from .._session.idempotency import Answer, Bounds, Execution, IdempotencyTable, Refusal, call_digest
from .._session.limits import (
    ERROR_MESSAGE_BYTES,
    HEARTBEAT_INTERVAL,
    IDEMPOTENT_RETENTION,
    JOINED_CALLS,
    RECEIVE_CREDIT_BYTES,
    RESUME_WINDOW,
)
from .._session.messages import (
    Attach,
    Call,
    Chunk,
    Credit,
    Profile,
    RefusedReason,
    Result,
)
from .._session.receive_credit import Assembly, ReceiveCredit
from .._session.stream import STREAM_ACTION, STREAM_KEY, parse_control
from . import limits
from .admission import HEALTH_ACTION, SLOT, Admission, Route, refusal_of
from .entry import Caller, Entry, Stage, cancelled, refused, started
from .events import Abort, Effect, Failed, Reply, Send, SendResult, Start, result_of
from .results import EndedCalls, ReplayBuffer, Unacknowledged
from .streams import StreamTable


class Calls:
    """The in-flight calls of a device, and the records of recently finished ones."""

    def __init__(self, report_streams: Callable[[int], Iterable[Effect]]) -> None:
        self.streams = StreamTable(report_streams)
        self._table: dict[int, Entry] = {}
        self._routes: dict[Route, int] = {}
        self._replay_buffer = ReplayBuffer()
        self.unacknowledged: defaultdict[int, Unacknowledged] = defaultdict(Unacknowledged)
        self._ended = EndedCalls()
        #: The tokens of each connection's latest large results, which may still be in transit.
        self._large_results: dict[int, deque[bytes]] = {}
        bounds = Bounds(limits.IDEMPOTENT_BYTES, limits.IDEMPOTENT_CALLS, IDEMPOTENT_RETENTION, JOINED_CALLS + 1)
        self._executions: IdempotencyTable[Caller, Result] = IdempotencyTable(bounds)
        #: Device commands are tracked separately and for longer, because the cluster redelivers
        #: them when the device reconnects.
        self._commands: IdempotencyTable[Caller, Result] = IdempotencyTable(
            bounds._replace(bytes=limits.COMMAND_RESULT_BYTES, age=limits.COMMAND_RETENTION)
        )
        self._receive_credit: ReceiveCredit[int] = ReceiveCredit(RECEIVE_CREDIT_BYTES)
        #: The number of in-flight ordinary calls (key False) and health calls (key True).
        self._busy = {False: 0, True: 0}
        self._last = 0
        self.remember_for(HEARTBEAT_INTERVAL, RESUME_WINDOW)

    def __len__(self) -> int:
        """Returns the number of in-flight calls and streams."""
        return len(self._table) + self.streams.count

    def remember_for(self, heartbeat: float, window: float) -> None:
        """Derives the retention times of results from the node's heartbeat interval and resume window."""
        #: How long a caller may wait for a result that was sent into a dead connection.
        self._caller_wait = heartbeat * limits.DETECTION_INTERVALS + window
        #: How long an unsent result is kept.
        self._unsent_retention = max(self._caller_wait, limits.REPLAY_RETENTION)

    def owes_results(self) -> bool:
        """Returns True if a call or stream is in flight, or a result is waiting for a connection."""
        return len(self) > 0 or self._replay_buffer.has_unsent()

    def awaited_deadline(self, now: float) -> float | None:
        """Returns the deadline of any call whose caller is still waiting."""
        deadlines = (entry.deadline for entry in self._table.values() if entry.stage is not Stage.STOPPING)
        return next((deadline for deadline in deadlines if deadline is not None and deadline > now), None)

    def owed_on(self, connection: int) -> bool:
        """Returns True if results are still due on `connection`."""
        return any(route.connection == connection for route in self._routes) or self.streams.owed_on(connection)

    def free_capacity(self, profile: Profile) -> int:
        """Returns the capacity that the calls in this table and the streams leave unused."""
        return max(profile.capacity, 1) - self._busy[False] - self.streams.count

    def reserve_id(self, connection: int, tag: int) -> int:
        """Returns an id for a call that `PlainCalls` tracks, or 0 if a call in this table has the same route."""
        if self._routes and (connection, tag) in self._routes:
            return 0
        self._last += 1
        return self._last

    def adopt(self, call_id: int, route: Route, call: Call, arrived: float) -> None:
        """Takes over a call from `PlainCalls` while its handler is running."""
        deadline = None if call.remaining is None else arrived + call.remaining
        self._add(call_id, Entry(call, Execution([Caller(route, call.token, call.epoch)]), deadline))

    def record_ended(self, token: bytes, now: float) -> None:
        """Records that a plain call has run."""
        self._ended.add(token, now + self._caller_wait)

    def keep_sent(self, connection: int, result: Result) -> None:
        """Keeps a sent result until its acknowledgement."""
        self.unacknowledged[connection].add(result)

    def acknowledged(self, connection: int, now: float) -> None:
        """Keeps the results that an `Ack` covers for a limited time."""
        for result in self.unacknowledged[connection].acknowledge():
            self._ended.add(result.token, now + self._caller_wait)
            self._replay_buffer.acknowledged.push(result, now + self._caller_wait)

    def call(self, route: Route, call: Call, admission: Admission, now: float) -> Iterator[Effect]:
        """Handles a `Call` frame: refuses it, de-duplicates it, starts its handler or waits for its chunks."""
        if route in self._routes:
            return
        refusal = refusal_of(call, admission)
        if refusal:
            yield refused(route, *refusal)
            return
        if call.action == STREAM_ACTION:
            yield from self.streams.request(route, call, admission.max_payload, now)
            return
        opening = parse_control(call.metadata.pop(STREAM_KEY, ""))
        if opening and opening.verb == "tunnel":
            yield refused(route, RefusedReason.ACTION_UNKNOWN, f"the action {call.action!r} is not a tunnel")
            return
        is_whole = call.payload_bytes <= len(call.payload)
        # Check duplicates before capacity: the original execution may hold the last free unit.
        known = self._repeated(route, call, now) if is_whole else None
        if known is not None:
            yield from known
            return
        is_health = call.action == HEALTH_ACTION
        busy = self._busy[True] if is_health else self._busy[False] + self.streams.count
        if busy >= (1 if is_health else max(admission.profile.capacity, 1)):
            yield refused(route, RefusedReason.BUSY, f"the device is at capacity with {busy} calls in progress")
            return
        self._last += 1
        deadline = None if call.remaining is None else now + call.remaining
        entry = Entry(call, Execution([Caller(route, call.token, call.epoch)]), deadline)
        # The result of an idempotent call is shared with its duplicates, so it must be complete.
        if opening and opening.verb == "open" and not call.idempotent:
            entry.stream_id = opening.stream_id
        self._add(self._last, entry)
        if is_whole:
            yield from self._start(route, self._last, entry)
            return
        entry.stage, entry.assembly = Stage.RECEIVING, Assembly(call.payload, call.payload_bytes)
        self._receive_credit.begin(self._last, call.payload_bytes - len(call.payload))

    def chunk(self, route: Route, chunk: Chunk, now: float) -> Iterator[Effect]:
        """Handles a `Chunk` frame, and starts the call once its payload is complete.

        Raises:
            ValueError: The chunks do not add up to the announced length.
        """
        call_id = self._routes.get(route)
        if call_id is None:
            # The call was refused or cancelled while this chunk was in transit.
            return
        entry = self._table[call_id]
        if entry.assembly is None:
            raise ValueError("received a chunk after the end of its payload")
        payload = entry.assembly.push(chunk.data, last=chunk.last)
        if payload is None:
            return
        entry.assembly = None
        self._receive_credit.end(call_id)
        if entry.deadline is not None and entry.deadline <= now:
            self._remove(call_id)
            yield refused(route, RefusedReason.EXPIRED, "the deadline passed before the handler started")
            return
        entry.request.payload = payload
        # Release the call's capacity first, in case it joins an existing execution.
        self._remove(call_id)
        known = self._repeated(route, entry.request, now)
        if known is not None:
            yield from known
            return
        entry.stage = Stage.RUNNING
        self._add(call_id, entry)
        yield from self._start(route, call_id, entry)

    def cancel(self, caller: Route | bytes, home: int, now: float) -> Iterator[Effect]:
        """Handles a `Cancel` frame. `caller` is a route, or a token if the call arrived on an earlier connection."""
        found = self._find(caller)
        if found is None:
            yield from self.streams.cancel(caller)
            return
        call_id, entry, waiter = found
        if entry.stage is Stage.RECEIVING:
            self._remove(call_id)
            yield from cancelled(waiter, None, executed=False)
        elif entry.stage is Stage.RUNNING:
            if entry.execution.leave(waiter):
                # Other callers still wait for this execution.
                yield from cancelled(waiter, home)
                if waiter.route:
                    del self._routes[waiter.route]
                return
            entry.stage = Stage.STOPPING
            # Forget the execution, so that a retry runs the handler again.
            self._idempotency_table(entry.request).finish(entry.execution, None, now)
            yield Abort(call_id)
        # In the other stages, the handler has already finished or is being stopped.

    def produced(self, call_id: int, output: Reply, max_payload: int, home: int | None, now: float) -> Iterator[Effect]:
        """Handles the output of a streaming handler. The first output ends the call and opens its stream."""
        if self.streams.is_running(call_id):
            yield from self.streams.push(call_id, output.payload, now)
            return
        entry = self._table.get(call_id)
        if entry is None or entry.stream_id is None or entry.stage is not Stage.RUNNING:
            return
        (waiter,) = entry.execution.waiters
        self._remove(call_id)
        yield from self.streams.open(entry.stream_id, call_id, entry.request.action, waiter, now)
        result = result_of(self.streams.opening_reply(call_id, output, max_payload), max_payload, ERROR_MESSAGE_BYTES)
        yield from self._deliver(waiter, result, home, now)
        if result.error:
            yield from self.streams.close(entry.stream_id)

    def finished(
        self, call_id: int, outcome: Reply | Failed | None, max_payload: int, home: int | None, now: float
    ) -> Iterator[Effect]:
        """Delivers a handler's outcome. Results of calls from earlier connections use the connection `home`."""
        entry = self._table.get(call_id)
        if entry is None:
            if self.streams.is_running(call_id):
                yield from self.streams.finished(call_id, outcome, now)
            return
        result = result_of(outcome, max_payload, ERROR_MESSAGE_BYTES) if outcome else None
        answer = Answer(result, result.size) if result else None
        self._idempotency_table(entry.request).finish(entry.execution, answer, now)
        first, *others = entry.execution.waiters
        entry.execution.waiters = [first]
        for waiter in (*others, first):
            if result is None:
                self._ended.add(waiter.token, now + self._caller_wait)
                yield from cancelled(waiter, home)
            elif waiter is first and first.route:
                entry.stage, entry.result = Stage.REPLYING, first.answer(result)
                yield self._send(first.route.connection, call_id, entry.result)
            else:
                yield from self._deliver(waiter, result, home, now)
            if waiter is not first and waiter.route:
                del self._routes[waiter.route]
        if entry.stage is not Stage.REPLYING:
            self._remove(call_id)

    def written(self, call_id: int, now: float) -> None:
        """Releases a call's capacity after its result was handed to the transport."""
        entry = self._table.get(call_id)
        if entry and entry.result and (route := entry.execution.waiters[0].route):
            # Until now the call was listed as running, however long its upload took.
            self._ended.add(entry.result.token, now + self._caller_wait)
            self.keep_sent(route.connection, entry.result)
            self._remove(call_id)

    def connection_lost(self, connection: int, now: float) -> None:
        """Handles the loss of a connection or its session. Handlers keep running, and unsent results are kept."""
        self.streams.connection_lost(connection)
        # The records of these calls may have expired while their results were in transit.
        for token in self._large_results.pop(connection, ()):
            self._ended.add(token, now + self._caller_wait)
        for result in self.unacknowledged[connection].take_all():
            self._ended.add(result.token, now + self._caller_wait)
            self._replay_buffer.keep_unsent(result, now + self._unsent_retention)
        for route, call_id in list(self._routes.items()):
            if route.connection != connection:
                continue
            entry = self._table[call_id]
            if entry.stage is Stage.RECEIVING:
                self._remove(call_id)
            elif entry.result:
                self._ended.add(entry.result.token, now + self._caller_wait)
                self._replay_buffer.keep_unsent(entry.result, now + self._unsent_retention)
                self._remove(call_id)
            else:
                del self._routes[route]
                for waiter in entry.execution.waiters:
                    waiter.route = None if waiter.route == route else waiter.route

    def abort_all(self) -> Iterator[Effect]:
        """Aborts all running handlers, and closes all streams."""
        yield from self.streams.close_all()
        for call_id, entry in self._table.items():
            if entry.stage is Stage.RUNNING:
                entry.stage = Stage.STOPPING
                yield Abort(call_id)

    def list_in(self, attach: Attach, now: float) -> None:
        """Fills in the lists of running and finished calls in `attach`."""
        self.expire(now)
        begun = (entry for entry in self._table.values() if entry.stage is not Stage.RECEIVING)
        attach.running = [waiter.token for entry in begun for waiter in entry.execution.waiters if waiter.token]
        in_transit = (result for sent in self.unacknowledged.values() for result, _, _ in sent.results)
        attach.finished = self._replay_buffer.tokens() + [result.token for result in in_transit]
        attach.gone = self._ended.tokens(beside=(*attach.running, *attach.finished))
        attach.lists_all = self._ended.is_complete(now)

    def unknown(self, tokens: list[bytes], now: float) -> list[bytes]:
        """Returns those of `tokens` that an `Attach` would not list."""
        lists = Attach()
        self.list_in(lists, now)
        known = {*lists.running, *lists.finished, *lists.gone}
        return [token for token in tokens if token not in known]

    def replay_requested(self, connection: int, tokens: list[bytes]) -> Iterator[Effect]:
        """Handles a `Resend` frame."""
        return self._resend(connection, self._replay_buffer.acknowledged.take(set(tokens)))

    def replay_unsent(self, connection: int) -> Iterator[Effect]:
        """Sends the results that a lost connection has left. The node asks for the acknowledged ones that it needs."""
        return self._resend(connection, self._replay_buffer.take_unsent())

    def _resend(self, connection: int, results: list[Result]) -> Iterator[Effect]:
        for result in results:
            self.keep_sent(connection, result)
            yield self._send(connection, None, result)

    def give_credit(self) -> Iterator[Effect]:
        """Sends newly granted credit for incoming payloads."""
        while credit := self._receive_credit.next_credit():
            entry = self._table.get(credit[0])
            route = entry.execution.waiters[0].route if entry else None
            if route:
                yield Send(route.connection, SLOT, Credit(route.tag, credit[1]))

    def expire(self, now: float) -> None:
        """Removes expired results and idempotency records."""
        self._replay_buffer.expire(now)
        self._ended.expire(now)
        self._executions.expire(now)
        self._commands.expire(now)

    def _idempotency_table(self, call: Call) -> IdempotencyTable[Caller, Result]:
        """Returns the idempotency table for `call`. Only device commands set `report_start`."""
        return self._commands if call.report_start else self._executions

    def _repeated(self, route: Route, call: Call, now: float) -> Iterator[Effect] | None:
        """Returns the effects for a duplicate of a known idempotent call, or None if the call must be executed."""
        if not (call.idempotent and call.request_id):
            return None
        known = self._idempotency_table(call).find(_key(call), call_digest(call.action, call.payload), now)
        return None if known is None else self._answer_repeated(route, call, known)

    def _answer_repeated(
        self, route: Route, call: Call, known: Execution[Caller] | Answer[Result] | Refusal
    ) -> Iterator[Effect]:
        caller = Caller(route, call.token, call.epoch)
        if isinstance(known, Execution):
            known.waiters.append(caller)
            self._routes[route] = next(call_id for call_id, entry in self._table.items() if entry.execution is known)
            yield from started(route, call)
        elif isinstance(known, Answer):
            yield self._send(route.connection, None, caller.answer(known.answer))
        elif known is Refusal.CONFLICT:
            message = "the request id was already used with a different action or payload"
            yield refused(route, RefusedReason.REQUEST_ID_CONFLICT, message)
        elif known is Refusal.LOST:
            yield refused(route, RefusedReason.REPLY_LOST, "the call already ran, and its result has been evicted")
        else:
            message = "too many calls with this request ID are waiting for the same execution"
            yield refused(route, RefusedReason.BUSY, message)

    def _start(self, route: Route, call_id: int, entry: Entry) -> Iterator[Effect]:
        call = entry.request
        if call.idempotent and call.request_id:
            self._idempotency_table(call).begin(_key(call), call_digest(call.action, call.payload), entry.execution)
        yield from started(route, call)
        yield Start(call_id, call, entry.deadline, entry.stream_id is not None)

    def _deliver(self, waiter: Caller, result: Result, home: int | None, now: float) -> Iterator[Effect]:
        """Sends or, without a connection, buffers a result whose call no longer counts against the capacity."""
        self._ended.add(waiter.token, now + self._caller_wait)
        answer = waiter.answer(result)
        connection = waiter.route.connection if waiter.route else home
        if connection is None:
            self._replay_buffer.keep_unsent(answer, now + self._unsent_retention)
            return
        yield self._send(connection, None, answer)
        self.keep_sent(connection, answer)

    def _send(self, connection: int, call_id: int | None, result: Result) -> Effect:
        if len(result.payload) >= limits.LARGE_RESULT_BYTES:
            self._large_results.setdefault(connection, deque(maxlen=limits.LARGE_RESULTS)).append(result.token)
        return SendResult(connection, call_id, result)

    def _find(self, caller: Route | bytes) -> tuple[int, Entry, Caller] | None:
        if isinstance(caller, Route):
            call_id = self._routes.get(caller)
            candidates = [] if call_id is None else [(call_id, self._table[call_id])]
        else:
            candidates = list(self._table.items())
        for call_id, entry in candidates:
            for waiter in entry.execution.waiters:
                if waiter.route == caller or (waiter.route is None and waiter.token == caller):
                    return call_id, entry, waiter
        return None

    def _add(self, call_id: int, entry: Entry) -> None:
        self._table[call_id] = entry
        self._busy[entry.is_health] += 1
        self._routes.update((waiter.route, call_id) for waiter in entry.execution.waiters if waiter.route)

    def _remove(self, call_id: int) -> None:
        entry = self._table.pop(call_id)
        self._busy[entry.is_health] -= 1
        if entry.stage is Stage.RECEIVING:
            self._receive_credit.end(call_id)
        for waiter in entry.execution.waiters:
            if waiter.route:
                self._routes.pop(waiter.route, None)


def _key(call: Call) -> tuple[str, str]:
    """Keeps the replies of different callers apart. A node of 0.3.0 resends a command without its caller."""
    return "" if call.report_start else call.caller, call.request_id
