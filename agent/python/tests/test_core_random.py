"""Checks invariants of the state machine under random behaviour of nodes, networks and handlers."""

import random
from collections import Counter

import pytest

from rollcall_gateway._core import events as ev
from rollcall_gateway._core.connections import Session
from rollcall_gateway._core.core import Core
from rollcall_gateway._session import messages as wire

CAPACITY = 3


class World:
    """Simulates nodes, a network and handlers that take random legal steps."""

    def __init__(self, seed: int) -> None:
        self.random, self.now = random.Random(seed), 0.0
        session = Session("", "d", wire.Profile(actions=["work"], capacity=CAPACITY))
        self.core = Core(7, ["ws://a:1", "ws://b:1"], session)
        self.epoch, self.tags = 0, 0
        #: The open connections and their phases.
        self.open: dict[int, str] = {}
        self.running: set[int] = set()
        self.unwritten: list[int] = []
        #: The number of results per call, by connection and tag.
        self.ends: Counter[tuple[int, int]] = Counter()
        self.asked: list[tuple[int, int]] = []
        self.starts: Counter[bytes] = Counter()
        self.is_done = False
        #: The plain calls that were admitted, with their connections, by id.
        self.plain: dict[int, tuple[int, wire.Call]] = {}

    def give_plain(self, event: ev.Input) -> bool:
        """Offers an input to the table of plain calls, as the worker does. Returns True if the table took it."""
        match event:
            case ev.Received(connection, _, wire.Call() as call):
                if call_id := self.core.plain.admit(connection, call, self.now):
                    self.plain[call_id] = (connection, call)
                    self.take(ev.Start(call_id, call, None))
                    return True
            case ev.Finished(call_id, ev.Reply(payload)) if call_id in self.plain:
                connection, call = self.plain[call_id]
                if self.core.plain.finish(call, payload, "", self.now):
                    self.take(ev.SendResult(connection, None, wire.Result(call.tag)))
                    return True
        return False

    def give(self, event: ev.Input) -> None:
        if self.give_plain(event):
            return
        if isinstance(event, ev.Lost):
            del self.open[event.connection]
        for effect in self.core.handle(event, self.now, self.random.random()):
            self.take(effect)

    def take(self, effect: ev.Effect) -> None:
        match effect:
            case ev.Dial(connection, _):
                self.open[connection] = "dialled"
            case ev.Drop(connection):
                del self.open[connection]
            case ev.Start(call, request, _):
                self.running.add(call)
                self.starts[request.token] += 1
                assert len(self.running) <= CAPACITY
            case ev.Abort(call):
                assert call in self.running
            case ev.SendResult(connection, call, result):
                assert connection in self.open
                self.ends[connection, result.tag] += 1 if result.tag else 0
                self.unwritten += [] if call is None else [call]
            case ev.Send(connection, _, body):
                assert connection in self.open
                if isinstance(body, wire.Attach):
                    assert self.open[connection] not in ("dialled", "connected")
                    self.open[connection] = "attaching"
                    assert len({*body.running, *body.finished, *body.gone}) == sum(
                        map(len, (body.running, body.finished, body.gone))
                    )
                elif isinstance(body, wire.Refused | wire.Cancelled) and body.tag:
                    self.ends[connection, body.tag] += 1
            case ev.Done():
                self.is_done = True

    def step(self) -> None:
        draw = self.random
        self.now += draw.choice([0, 0, 0.01, 0.3, 3])
        connection = draw.choice(list(self.open) or [0])
        state, frame = self.open.get(connection, ""), None
        match draw.randrange(12):
            case 0 if state == "dialled":
                self.open[connection] = "connected"
                self.give(ev.Connected(connection))
            case 1 if state == "connected":
                self.open[connection] = "welcomed"
                frame = wire.Welcome(1, "n", "k", 5.0, 100, 10)
            case 2 | 3 if state == "attaching":
                self.open[connection] = "attached"
                self.epoch += 1
                frame = wire.Attached("k", self.epoch, b"", draw.random() < 0.3, draw.random() < 0.3)
            case 4 | 5 | 6 if state == "attached":
                self.tags += 1
                self.asked.append((connection, self.tags))
                whole = draw.choice([5, 5, 15])
                # Some calls are duplicates.
                name = draw.choice(["", "a", "b"])
                token, payload = b"%d" % self.tags, bytes(min(whole, 10))
                frame = wire.Call(self.tags, token, self.epoch, "work", name, 30.0, payload, whole)
                frame.idempotent = bool(name)
            case 7 if self.asked:
                connection, tag = draw.choice(self.asked)
                frame = draw.choice([wire.Cancel(tag), wire.Chunk(tag, bytes(5), last=True)])
            case 8 | 9 if self.running:
                call = draw.choice(sorted(self.running))
                self.running.remove(call)
                self.give(ev.Finished(call, draw.choice([ev.Reply(bytes(5)), ev.Failed("no"), None])))
            case 10 if self.unwritten:
                self.give(ev.Written(self.unwritten.pop(0)))
            case 11 if state and draw.random() < 0.3:
                code = draw.choice([wire.CloseCode.GOING_AWAY, wire.CloseCode.UNAVAILABLE, wire.CloseCode.HEARTBEAT])
                ends = [ev.Lost(connection, "cut"), wire.GoAway(code), wire.Closed(code), wire.Superseded(9, True)]
                end = draw.choice(ends)
                if isinstance(end, ev.Lost):
                    self.give(end)
                else:
                    frame = end
        if frame is not None and connection in self.open:
            self.give(ev.Received(connection, 1, frame))
        if draw.random() < 0.5:
            self.give(ev.Tick())


@pytest.mark.parametrize("block", range(6))
def test_calls_start_and_end_at_most_once(block: int) -> None:
    answered = 0
    for seed in range(block * 30, block * 30 + 30):
        world = World(seed)
        for _ in range(250):
            world.step()
        assert max(world.starts.values(), default=0) <= 1, f"seed {seed}: a call ran twice"
        assert max(world.ends.values(), default=0) <= 1, f"seed {seed}: a call got two results"
        answered += sum(world.ends.values())
        # Shutdown completes from any state.
        world.give(ev.Stop(1))
        for call in list(world.running):
            world.running.remove(call)
            world.give(ev.Finished(call, None))
        world.now += 2
        world.give(ev.Tick())
        for connection in list(world.open):
            world.give(ev.Lost(connection, "ended"))
        assert world.is_done, f"seed {seed}: the device did not stop"
        assert world.core.wake_at() is None
    assert answered > 100
