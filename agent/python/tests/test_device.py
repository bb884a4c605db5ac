"""Tests a device against a mock node."""

import asyncio
import json
import os
import signal
import socket
import threading

import pytest
from device_node import Node, node, play

from rollcall_gateway import Call, Device, DeviceRefused, Reply
from rollcall_gateway._core import limits
from rollcall_gateway._session import messages as wire

JSON = "application/json"


def make(**options: object) -> Device:
    return Device("board-1", group="boards", **options)


def test_handler_return_value_becomes_reply() -> None:
    device = make(labels={"site": "hz1"}, capacity=3)

    @device.action
    async def add(value: dict[str, int]) -> dict[str, int]:
        return {"sum": value["a"] + value["b"]}

    @device.action("upper case")
    def upper(value: bytes, call: Call) -> bytes:
        assert threading.current_thread() is not threading.main_thread()
        return value.upper() + call.metadata["mark"].encode()

    @device.action
    def picture() -> Reply:
        return Reply(b"<svg/>", "image/svg+xml", {"width": "7"})

    @device.action
    def nothing(value: object) -> None:
        assert value is None

    device.action("length")(len)
    device.action("sort")(sorted)

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        attach = await peer.welcome()
        assert (attach.device_id, attach.instance > 0, attach.lists_all) == ("board-1", True, True)
        assert attach.profile == wire.Profile(
            ["boards"], {"site": "hz1"}, ["add", "upper case", "picture", "nothing", "length", "sort"], 3
        )
        await peer.call(1, "add", b'{"a": 1, "b": 2}', content_type="application/json; charset=utf-8")
        result = await peer.expect(wire.Result, tag=1)
        assert (result.token, result.epoch, result.content_type) == (b"t1", 1, JSON)
        assert json.loads(result.payload) == {"sum": 3}
        await peer.call(2, "upper case", b"abc", metadata={"mark": "!"})
        assert (await peer.expect(wire.Result, tag=2)).payload == b"ABC!"
        await peer.call(3, "picture")
        result = await peer.expect(wire.Result, tag=3)
        assert (result.content_type, result.metadata) == ("image/svg+xml", {"width": "7"})
        await peer.call(4, "nothing")
        result = await peer.expect(wire.Result, tag=4)
        assert (result.payload, result.content_type, result.error) == (b"", "", None)
        for tag, action, answer in ((5, "length", b"3"), (6, "sort", b"[1,2,3]")):
            await peer.call(tag, action, b"[3,1,2]", content_type=JSON)
            assert (await peer.expect(wire.Result, tag=tag)).payload == answer
        await peer.send(wire.Ping(9), slot=0)
        await peer.expect(wire.Pong, number=9)

    play(device, script)


def test_handler_exception_fails_call() -> None:
    device = make()

    @device.action
    async def fails() -> None:
        raise ValueError("no such room: 7")

    @device.action
    def ends() -> object:
        return next(iter(()))

    @device.action
    def odd() -> object:
        return object()

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        for tag, (action, message) in enumerate(
            [("fails", "ValueError: no such room: 7"), ("ends", "StopIteration"), ("odd", "TypeError: Object of type")],
            start=1,
        ):
            await peer.call(tag, action)
            error = (await peer.expect(wire.Result, tag=tag)).error
            assert error
            assert error.message.startswith(message)
        await peer.call(9, "fails", b"{", content_type=JSON)
        error = (await peer.expect(wire.Result, tag=9)).error
        assert error
        assert error.message == "ValueError: no such room: 7", "handler without parameters should ignore the payload"

    play(device, script)


def test_base_exception_or_self_cancellation_fails_call() -> None:
    class Panic(BaseException):
        """Not an `Exception`, like the panics that Rust extension modules raise."""

    device = make(capacity=1)

    @device.action
    async def panics() -> None:
        raise Panic("out of range")

    @device.action
    def panics_in_thread() -> None:
        raise Panic("out of range")

    @device.action
    async def waits_for_what_was_cancelled() -> None:
        work = asyncio.create_task(asyncio.sleep(60))
        work.cancel()
        await work

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        for tag, (action, message) in enumerate(
            [
                ("panics", "Panic: out of range"),
                ("panics_in_thread", "Panic: out of range"),
                ("waits_for_what_was_cancelled", "the handler was cancelled by application code"),
            ],
            start=1,
        ):
            await peer.call(tag, action)
            error = (await peer.expect(wire.Result, tag=tag)).error
            assert error
            assert error.message.endswith(message)

    play(device, script)


def test_hanging_token_function_times_out_and_is_retried(monkeypatch, caplog) -> None:
    monkeypatch.setattr(limits, "TOKEN_TIMEOUT", 0.05)
    device = make()
    # A hung token function must not block interpreter exit either.
    answers = iter([threading.Event().wait, lambda: "secret"])

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        assert peer.socket.request
        assert peer.socket.request.headers["authorization"] == "Bearer secret"

    play(device, script, token=lambda: next(answers)())
    assert "failed to get a token: TimeoutError" in caplog.text


def test_loopback_address_bypasses_proxy(monkeypatch) -> None:
    monkeypatch.delenv("no_proxy", raising=False)
    monkeypatch.delenv("NO_PROXY", raising=False)

    async def script(mock: Node) -> None:
        await (await mock.peer()).welcome()

    # Reserve a port on which nothing listens.
    with socket.socket() as nobody:
        nobody.bind(("127.0.0.1", 0))
        monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{nobody.getsockname()[1]}")
        play(make(), script)


def test_wildcard_handler_receives_unregistered_actions() -> None:
    device = make()

    @device.action
    async def echo() -> str:
        return "own"

    @device.action("*")
    def others(_: object, call: Call) -> str:
        return call.action

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        for tag, (action, answer) in enumerate({"echo": "own", "sings": "sings"}.items(), 1):
            await peer.call(tag, action)
            assert (await peer.expect(wire.Result, tag=tag)).payload == f'"{answer}"'.encode()

    play(device, script)


def test_inadmissible_calls_are_refused_with_reason() -> None:
    device, released = make(capacity=1), asyncio.Event()

    @device.action
    async def waits() -> str:
        await released.wait()
        return "done"

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome(epoch=5)
        await peer.call(1, "waits", epoch=5)
        await peer.call(2, "waits", epoch=5)
        assert (await peer.expect(wire.Refused, tag=2)).reason == wire.RefusedReason.BUSY
        await peer.call(3, "sings", epoch=5)
        assert (await peer.expect(wire.Refused, tag=3)).reason == wire.RefusedReason.ACTION_UNKNOWN
        await peer.call(4, "waits", epoch=4)
        assert (await peer.expect(wire.Refused, tag=4)).reason == wire.RefusedReason.STALE_EPOCH
        released.set()
        assert (await peer.expect(wire.Result, tag=1)).payload == b'"done"'
        await peer.call(5, "waits", epoch=5)
        await peer.expect(wire.Result, tag=5)

    play(device, script)


def test_health_check_waits_for_free_handler_thread() -> None:
    device, released = make(capacity=1), threading.Event()

    @device.action
    def blocks() -> None:
        assert released.wait(60)

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        await peer.call(1, "rollcall.health", token=b"")
        assert (await peer.expect(wire.Result, tag=1)).error is None
        await peer.call(2, "blocks")
        await peer.call(3, "rollcall.health")
        await peer.call(4, "rollcall.health")
        # The second health call is refused, which shows that the first has started and is waiting.
        assert (await peer.expect(wire.Refused, tag=4)).reason == wire.RefusedReason.BUSY
        for number in range(1, 6):
            await peer.send(wire.Ping(number), slot=0)
            await peer.expect(wire.Pong, number=number)
        assert not [frame for frame in peer.frames if isinstance(frame, wire.Result)]
        released.set()
        await peer.expect(wire.Result, tag=3)

    play(device, script)


def test_cancel_and_deadline_stop_handler() -> None:
    device, stopped = make(), []

    @device.action
    async def sleeps() -> None:
        try:
            await asyncio.sleep(600)
        finally:
            stopped.append("coroutine")

    @device.action
    def looks(_: object, call: Call) -> None:
        while not call.cancelled:
            threading.Event().wait(0.01)
        stopped.append("function")

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        for tag, action in ((1, "sleeps"), (2, "looks")):
            await peer.call(tag, action)
            await peer.send(wire.Cancel(tag))
            assert (await peer.expect(wire.Cancelled, tag=tag)).executed
        # The deadline also stops a handler if the node sends no `Cancel`.
        await peer.call(3, "looks", remaining=0.05)
        assert (await peer.expect(wire.Cancelled, tag=3)).executed

    play(device, script)
    # A coroutine that is cancelled before it starts runs no cleanup.
    assert stopped[-2:] == ["function", "function"]


def test_large_payloads_are_chunked_with_flow_control() -> None:
    device, whole = make(), bytes(range(256)) * 4_000

    @device.action
    async def turn(value: bytes) -> bytes:
        return value[::-1]

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome(chunk_bytes=50_000)
        await peer.call(1, "turn", whole[:50_000], payload_bytes=len(whole))
        credit = await peer.expect(wire.Credit, tag=1)
        assert credit.amount == len(whole) - 50_000
        for start in range(50_000, len(whole), 50_000):
            await peer.send(wire.Chunk(1, whole[start : start + 50_000], start + 50_000 >= len(whole)))
        result = await peer.expect(wire.Result, tag=1)
        assert (len(result.payload), result.payload_bytes) == (1024, len(whole))
        # No more chunks are sent without credit, but pings still get a response.
        await peer.send(wire.Ping(1), slot=0)
        await peer.expect(wire.Pong)
        assert not peer.frames
        await peer.send(wire.Credit(1, len(whole)))
        got, last = result.payload, False
        while not last:
            chunk = await peer.expect(wire.Chunk, tag=1)
            got, last = got + chunk.data, chunk.last
        assert got == whole[::-1]

    play(device, script)


def test_results_are_delivered_after_reconnect() -> None:
    device, runs, gates = make(), [], {"before": asyncio.Event(), "after": asyncio.Event()}

    @device.action
    async def waits(value: str) -> str:
        await gates[value].wait()
        runs.append(value)
        return value

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        first = await peer.welcome(epoch=1)
        for tag, gate in enumerate(gates, start=1):
            await peer.call(tag, "waits", gate.encode(), content_type="text/plain")
        await peer.call(3, "sings")
        await peer.expect(wire.Refused)
        peer.socket.transport.abort()
        # One handler finishes while the device is disconnected, the other after it reconnects.
        while device.is_attached:
            await asyncio.sleep(0)
        gates["before"].set()
        peer = await mock.peer()
        again = await peer.welcome(epoch=1, resumed=True)
        assert (again.instance, again.attach_number) == (first.instance, first.attach_number + 1)
        assert (again.newest_epoch, again.resume_token) == (1, b"resume")
        assert (again.running, again.finished, again.lists_all) == ([b"t2"], [b"t1"], True)
        gates["after"].set()
        for token, payload in ((b"t1", b'"before"'), (b"t2", b'"after"')):
            result = await peer.expect(wire.Result, token=token)
            assert (result.tag, result.payload, result.error) == (0, payload, None)
        assert runs == ["before", "after"]

    play(device, script)


def test_idempotent_call_runs_once() -> None:
    device, runs = make(), []

    @device.action
    def once(value: int) -> int:
        runs.append(value)
        return len(runs)

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        for tag in (1, 2):
            await peer.call(tag, "once", b"7", content_type=JSON, idempotent=True, request_id="r")
            assert (await peer.expect(wire.Result, tag=tag)).payload == b"1"
        await peer.call(3, "once", b"8", content_type=JSON, idempotent=True, request_id="r")
        assert (await peer.expect(wire.Refused, tag=3)).reason == wire.RefusedReason.REQUEST_ID_CONFLICT
        await peer.call(4, "once", b"7", content_type=JSON, idempotent=True, request_id="r", caller="token:other")
        assert (await peer.expect(wire.Result, tag=4)).payload == b"2"

    play(device, script)
    assert runs == [7, 7]


def test_reauth_sends_fresh_token(tmp_path) -> None:
    file = tmp_path / "token"
    file.write_text("first\n")

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        assert peer.socket.request.headers["authorization"] == "Bearer first"
        assert peer.socket.request.path == "/v1/attach"
        assert peer.socket.subprotocol == "rollcall.device.v1"
        await peer.welcome()
        file.write_text("second\n")
        await peer.send(wire.Reauth(60.0), slot=0)
        await peer.expect(wire.Credentials, token="second")

    play(make(), script, token_file=file)


def test_sigterm_drains_running_handlers() -> None:
    device, released = make(), asyncio.Event()

    @device.action
    async def waits() -> str:
        await released.wait()
        return "done"

    @device.action
    async def answers() -> None:
        pass

    async def run() -> None:
        async with node() as mock:
            serving = asyncio.create_task(device.serve(mock.url, stop_on_sigterm=True))
            peer = await mock.peer()
            await peer.welcome()
            await peer.call(1, "waits")
            await peer.send(wire.Ping(1), slot=0)
            await peer.expect(wire.Pong)
            assert device.is_attached
            os.kill(os.getpid(), signal.SIGTERM)
            tag, answer = 2, None
            while not isinstance(answer, wire.Refused):
                await peer.call(tag, "answers")
                answer, tag = await peer.expect((wire.Result, wire.Refused), tag=tag), tag + 1
            assert answer.reason == wire.RefusedReason.STOPPING
            released.set()
            assert (await peer.expect(wire.Result, tag=1)).payload == b'"done"'
            await peer.expect(wire.Detach)
            await peer.socket.wait_closed()
            assert peer.socket.protocol.close_code == 1000
            await serving

    asyncio.run(asyncio.wait_for(run(), 60))


def test_old_connection_serves_calls_during_migration() -> None:
    device = make()

    @device.action
    async def echo(value: str) -> str:
        return value

    async def script(mock: Node) -> None:
        old = await mock.peer()
        await old.welcome(epoch=1)
        await old.send(wire.GoAway(wire.CloseCode.GOING_AWAY, 0.01, [], "drain"), slot=0)
        new = await mock.peer()
        await old.call(1, "echo", b"1", content_type=JSON)
        await old.expect(wire.Result, tag=1)
        assert not (await new.welcome(epoch=2)).lists_all
        await old.send(wire.Superseded(2, same_instance=True))
        await old.read_to_end()
        await new.call(1, "echo", b"2", content_type=JSON, epoch=2)
        await new.expect(wire.Result, tag=1)

    play(device, script)


def test_permanent_refusal_raises_device_refused() -> None:
    async def run() -> None:
        async with node() as mock:
            serving = asyncio.create_task(make().serve(mock.url))
            peer = await mock.peer()
            await peer.expect(wire.Hello)
            await peer.send(wire.Welcome(1, "n1", "k"), slot=0)
            await peer.expect(wire.Attach)
            await peer.send(wire.AttachRefused(wire.CloseCode.INVALID, "actions: none"))
            with pytest.raises(DeviceRefused, match="INVALID: actions: none"):
                await serving

    asyncio.run(asyncio.wait_for(run(), 60))


def test_invalid_device_arguments_raise_immediately() -> None:
    device = make()
    for bad in ("127.0.0.1:7401", "tcp://127.0.0.1:7401", "wss://", "wss://user@h:1"):
        with pytest.raises(ValueError, match="invalid server address"):
            asyncio.run(device.serve(bad))
    with pytest.raises(TypeError, match="takes 3 arguments"):
        device.action(lambda a, b, c: None)
    device.action("x")(print)
    with pytest.raises(ValueError, match="already"):
        device.action("x")(print)
    with pytest.raises(ValueError, match="at least 1"):
        make(capacity=0)
