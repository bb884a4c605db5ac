"""Tests how a device coexists with its host program: randomness, signals, forks, stops, tokens and added actions."""

import asyncio
import multiprocessing
import os
import random
import signal
import sys
import threading
import time

import pytest
from device_node import TIMEOUT, Node, node, play

from rollcall_gateway import Client, Device
from rollcall_gateway._core import limits
from rollcall_gateway._session import messages as wire

pytestmark = pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")


def make() -> Device:
    return Device("board-1", group="boards")


def run(scenario) -> None:
    async def with_node() -> None:
        async with node() as mock:
            await scenario(mock)

    asyncio.run(asyncio.wait_for(with_node(), 3 * TIMEOUT))


def test_global_random_state_is_neither_used_nor_changed() -> None:
    instances = []

    async def script(mock: Node) -> None:
        instances.append((await (await mock.peer()).welcome()).instance)

    for _ in range(2):
        random.seed(7)
        state = random.getstate()
        play(make(), script)
        Client("http://127.0.0.1:1", "http://127.0.0.1:2")
        assert random.getstate() == state
    assert instances[0] != instances[1]


def test_terminating_forked_child_does_not_stop_device() -> None:
    device, before = make(), signal.getsignal(signal.SIGTERM)

    @device.action
    def record() -> int:
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(TIMEOUT / 2,))
        child.start()
        child.terminate()
        child.join()
        return child.exitcode

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        for tag in (1, 2, 3):
            await peer.call(tag, "record")
            assert (await peer.expect(wire.Result, tag=tag)).payload == b"%d" % -signal.SIGTERM

    play(device, script, stop_on_sigterm=True)
    assert signal.getsignal(signal.SIGTERM) == before


def test_forked_child_cannot_use_parent_device() -> None:
    device = make()

    @device.action
    async def forks() -> int:
        child = os.fork()
        if child == 0:
            device.stop()
            sys.exit(8 if device.emit("from the child") else 7)
        return os.waitstatus_to_exitcode((await asyncio.to_thread(os.waitpid, child, 0))[1])

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        await peer.call(1, "forks")
        assert (await peer.expect(wire.Result, tag=1)).payload == b"7"

    play(device, script)


@pytest.mark.parametrize(
    ("handler", "raised"), [(signal.default_int_handler, KeyboardInterrupt), (lambda *_: sys.exit(0), SystemExit)]
)
def test_signal_during_handler_still_exits_process(handler, raised) -> None:
    device = make()

    @device.action
    async def blocks() -> None:
        signal.raise_signal(signal.SIGUSR1)

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        await peer.call(1, "blocks")
        await peer.expect(wire.Result)

    previous = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(raised):
            play(device, script)
    finally:
        signal.signal(signal.SIGUSR1, previous)


def test_stop_before_serve_starts_is_honoured() -> None:
    async def scenario(mock: Node) -> None:
        device = make()
        for _ in range(2):
            serving = asyncio.create_task(device.serve(mock.url))
            device.stop()
            await serving
        device = make()
        thread = threading.Thread(target=lambda: asyncio.run(device.serve(mock.url)), daemon=True)
        device.stop()
        thread.start()
        await asyncio.to_thread(thread.join, TIMEOUT)
        assert not thread.is_alive()

    run(scenario)


def test_handler_can_stop_device_and_device_can_restart() -> None:
    device = make()

    @device.action
    def quits() -> str:
        device.stop()
        return "bye"

    async def scenario(mock: Node) -> None:
        serving = asyncio.create_task(device.serve(mock.url))
        peer = await mock.peer()
        await peer.welcome()
        await peer.call(1, "quits")
        assert (await peer.expect(wire.Result, tag=1)).payload == b'"bye"'
        await peer.read_to_end()
        await serving

    run(scenario)
    # A redundant stop does not affect the next run.
    device.stop()
    run(scenario)


def test_serve_accepts_address_list_with_attach_path() -> None:
    async def scenario(mock: Node) -> None:
        device = make()
        serving = asyncio.create_task(device.serve([f"{mock.url.upper()}/v1/attach/"]))
        assert (await mock.peer()).socket.request.path == "/v1/attach"
        device.stop()
        await serving

    run(scenario)


def test_proxy_address_without_scheme_is_accepted(monkeypatch) -> None:
    async def scenario() -> None:
        requests, device = asyncio.Queue(), make()

        async def proxy(reader, writer) -> None:
            requests.put_nowait(await reader.readline())
            writer.close()

        async with await asyncio.start_server(proxy, "127.0.0.1", 0) as server:
            for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
                monkeypatch.delenv(name)
            monkeypatch.setenv("https_proxy", f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
            serving = asyncio.create_task(device.serve("ws://node.invalid:7401"))
            assert await requests.get() == b"CONNECT node.invalid:7401 HTTP/1.1\r\n"
            device.stop()
            await serving

    asyncio.run(asyncio.wait_for(scenario(), TIMEOUT))


@pytest.mark.parametrize("failure", [OSError, SystemExit, StopIteration, asyncio.CancelledError])
@pytest.mark.parametrize("is_async", [False, True])
def test_failing_token_function_is_retried(failure, is_async) -> None:
    answers = iter([None, "first", None, "second"])

    def token() -> str:
        if answer := next(answers):
            return answer
        raise failure

    async def async_token() -> str:
        return token()

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        assert peer.socket.request.headers["authorization"] == "Bearer first"
        await peer.welcome()
        await peer.send(wire.Reauth(60.0), slot=0)
        await peer.expect(wire.Credentials, token="second")

    play(make(), script, token=async_token if is_async else token)


def test_actions_added_while_serving_are_announced_one_update_at_a_time() -> None:
    device = make()

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.expect(wire.Hello)
        await peer.send(wire.Welcome(1, "n1", "k", heartbeat_interval=TIMEOUT), slot=0)
        assert (await peer.expect(wire.Attach)).profile.actions == []
        device.action("a")(lambda: "late")
        await peer.send(wire.Attached("k", 1))
        first = await peer.expect(wire.Update)
        assert first.profile == wire.Profile(["boards"], {}, ["a"], 16)
        for name in "bc":
            await asyncio.to_thread(device.action(name), print)
        await peer.call(1, "a")
        assert (await peer.expect(wire.Result, tag=1)).payload == b'"late"'
        assert not peer.frames, "second Update should wait until the first is confirmed"
        await peer.send(wire.Updated(first.update_number))
        assert (await peer.expect(wire.Update)).profile.actions == ["a", "b", "c"]
        # The node registers the session again, and does not confirm the Update for the previous epoch.
        await peer.send(wire.Attached("k", 2))
        assert (await peer.expect(wire.Update)).profile.actions == ["a", "b", "c"]
        with pytest.raises(ValueError, match="control characters"):
            device.action("d\n")(print)
        peer.socket.transport.abort()
        assert (await (await mock.peer()).welcome(epoch=3)).profile.actions == ["a", "b", "c"]

    play(device, script)


def test_stop_waits_for_a_call_that_outlasts_the_fixed_grace_period(monkeypatch) -> None:
    monkeypatch.setattr(limits, "STOP_GRACE", 0.0)
    device = Device("d", group="g")

    @device.action
    async def work() -> str:
        device.stop()
        await asyncio.sleep(0.1)
        return "done"

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        await peer.call(1, "work", remaining=600.0)
        await peer.expect(wire.Result, payload=b'"done"')
        await peer.expect(wire.Detach)

    play(device, script)
