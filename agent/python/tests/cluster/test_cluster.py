"""Devices and callers on a real cluster of several nodes."""

import asyncio
import hashlib
import os
import re
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, redirect_stdout, suppress
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from io import StringIO
from pathlib import Path

import pytest

from rollcall_gateway import AsyncClient, Call, CallError, Client, Device, Executed, NotExecuted, Reply
from rollcall_gateway._caller import limits

API = os.environ["ROLLCALL_API"].split()
DEVICES = os.environ["ROLLCALL_DEVICES"].split()
#: The timeout in seconds, long enough for a heavily loaded machine.
TIMEOUT = 120


async def until(condition: Callable[[], bool]) -> None:
    """Waits for a condition."""
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, "timed out waiting for the condition"
        await asyncio.sleep(0.02)


@asynccontextmanager
async def served(*devices: tuple[Device, str]) -> AsyncIterator[None]:
    """Serves each device on its node, waits until all are attached, and stops them on exit."""
    tasks = [asyncio.create_task(device.serve(url)) for device, url in devices]
    try:
        await until(lambda: all(device.is_attached for device, _ in devices))
        yield
    finally:
        for device, _ in devices:
            device.stop()
        await asyncio.gather(*tasks)


def run(scenario: Callable[[], Awaitable[None]]) -> None:
    asyncio.run(asyncio.wait_for(scenario(), 3 * TIMEOUT))


def test_thousand_concurrent_calls_receive_their_own_replies() -> None:
    async def scenario() -> None:
        started, all_started = 0, asyncio.Event()

        async def double(value: dict[str, int]) -> int:
            nonlocal started
            started += 1
            if started == 1_000:
                all_started.set()
            await all_started.wait()
            return value["number"] * 2

        devices = [Device(f"double-{number}", group="doubles", capacity=1_000) for number in range(len(DEVICES))]
        for device in devices:
            device.action(double)
        async with served(*zip(devices, DEVICES, strict=True)), AsyncClient(*API, connections=1_000) as client:
            # Wait until every device is reachable through every node.
            for device in devices:
                for api in API:
                    async with AsyncClient(api) as alone:
                        with pytest.raises(NotExecuted, match="ACTION_UNKNOWN"):
                            await alone.call("doubles", "halve", device=device.device_id, connect_wait=TIMEOUT)
            calls = [client.call("doubles", "double", {"number": number}, timeout=TIMEOUT) for number in range(1_000)]
            answers = await asyncio.gather(*calls)
            assert [answer.value for answer in answers] == [2 * number for number in range(1_000)]
            assert {answer.device_id for answer in answers} == {device.device_id for device in devices}

    run(scenario)


def test_large_payload_round_trips() -> None:
    async def scenario() -> None:
        device, whole = Device("turner", group="turners"), os.urandom(5_000_000)

        @device.action
        def turn(value: bytes) -> bytes:
            return value[::-1]

        async with served((device, DEVICES[0])):
            client = Client(API[-1])
            answer = await asyncio.to_thread(
                client.call, "turners", "turn", whole, timeout=TIMEOUT, connect_wait=TIMEOUT
            )
            assert answer.value == whole[::-1]

    run(scenario)


def test_multiplexed_and_http_calls_have_equal_results() -> None:
    async def scenario() -> None:
        device, rows = Device("table", group="tables"), [{"row": number} for number in range(30_000)]
        device.action("rows")(lambda count: Reply(rows[:count], metadata={"Unit": "row"}))
        device.action("fail")(lambda: 1 / 0)

        async def results(url: str, **options: bool) -> list[object]:
            found: list[object] = []
            async with AsyncClient(url, **options) as client:
                for count in (1, 1_000, 30_000):
                    answer = await client.call(
                        "tables", "rows", count, request_id="r", connect_wait=TIMEOUT, timeout=TIMEOUT
                    )
                    assert (answer.value, answer.metadata) == (rows[:count], {"Unit": "row"})
                    found.append(replace(answer, index=0))
                for action, target in (("fail", "table"), ("sing", "table"), ("rows", "nobody"), ("a" * 200, None)):
                    with pytest.raises(CallError) as caught:
                        await client.call("tables", action, device=target)
                    found.append((type(caught.value), vars(caught.value)))
            return found

        async with served((device, DEVICES[0])), Proxy(API[-1]) as proxy:
            plain = await results(proxy.url, multiplex=False, compression=False)
            uncompressed_bytes = proxy.bytes
            for multiplex in (True, False):
                proxy.bytes = 0
                assert await results(proxy.url, multiplex=multiplex) == plain
                assert proxy.bytes < uncompressed_bytes / 3

    run(scenario)


def test_concurrent_calls_share_one_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HANDSHAKE_WAIT", TIMEOUT)
    monkeypatch.setattr(limits, "HANDSHAKE_TIMEOUT", TIMEOUT)

    async def scenario() -> None:
        device = Device("sharer", group="sharers", capacity=100)
        device.action("echo")(lambda value: value)
        async with served((device, DEVICES[0])), Proxy(API[0]) as proxy, AsyncClient(proxy.url) as client:
            options = {"connect_wait": TIMEOUT, "timeout": TIMEOUT}
            answers = await asyncio.gather(*(client.call("sharers", "echo", n, **options) for n in range(8)))
            assert ([answer.value for answer in answers], proxy.connections) == (list(range(8)), 1)

    run(scenario)


def test_action_added_while_serving_is_callable_via_another_node() -> None:
    async def scenario() -> None:
        device = Device("learner", group="learners")
        async with served((device, DEVICES[0])), AsyncClient(API[-1]) as client:
            for name in ("first", "second"):
                device.action(name)(lambda _, call: call.action)
            deadline, answer = time.monotonic() + TIMEOUT, None
            while answer is None:
                assert time.monotonic() < deadline, "timed out waiting for the action to be registered"
                with suppress(NotExecuted):
                    answer = await client.call("learners", "second")
                await asyncio.sleep(0.02)
            assert answer.value == "second"

    run(scenario)


def test_calls_and_commands_preserve_metadata_names() -> None:
    async def scenario() -> None:
        device = Device("mirror", group="mirrors")
        device.action("show")(lambda _, call: Reply(call.metadata, metadata=call.metadata))
        metadata = {"user-id": "1", "userId": "2", "userid": "3", "app.user_id": "a+b,c=d", "Größe": " é "}
        async with served((device, DEVICES[0])), AsyncClient(API[0]) as client:
            options = {"device": "mirror", "metadata": metadata}
            called = await client.call("mirrors", "show", connect_wait=TIMEOUT, timeout=TIMEOUT, **options)
            sent = await client.commands.send("mirrors", "show", **options)
            commanded = await anext(one.answer async for one in client.commands.watch(key=sent.key) if one.answer)
        assert [called.value, called.metadata, commanded.value, commanded.metadata] == [metadata] * 4

    run(scenario)


class Proxy:
    """A TCP proxy that counts connections and bytes, and can abort its connections."""

    def __init__(self, url: str) -> None:
        self._scheme, _, address = url.partition("://")
        host, _, port = address.rpartition(":")
        self._target = (host, int(port))
        self._writers: set[asyncio.StreamWriter] = set()
        self.url = ""
        self.connections = 0
        #: The bytes forwarded in both directions.
        self.bytes = 0

    async def __aenter__(self) -> "Proxy":
        self._server = await asyncio.start_server(self._take, "127.0.0.1", 0)
        self.url = f"{self._scheme}://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        self.cut()

    def cut(self) -> None:
        for writer in self._writers:
            writer.transport.abort()

    async def _take(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        there, to = await asyncio.open_connection(*self._target)
        self._writers |= {writer, to}
        await asyncio.gather(self._pass(reader, to), self._pass(there, writer))

    async def _pass(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while data := await reader.read(65_536):
                self.bytes += len(data)
                writer.write(data)
                await writer.drain()
        writer.close()


def test_running_call_completes_after_device_reconnects() -> None:
    async def scenario() -> None:
        device, released, runs = Device("waiter", group="waiters"), asyncio.Event(), []

        @device.action
        async def wait(value: str) -> str:
            runs.append(value)
            await released.wait()
            return value.upper()

        async with Proxy(DEVICES[0]) as proxy, served((device, proxy.url)), AsyncClient(*API) as client:
            call = asyncio.create_task(client.call("waiters", "wait", "once", timeout=TIMEOUT, connect_wait=TIMEOUT))
            await until(lambda: bool(runs))
            proxy.cut()
            await until(lambda: not device.is_attached)
            await until(lambda: device.is_attached)
            released.set()
            assert (await call).value == "ONCE"
            assert runs == ["once"]

    run(scenario)


def test_cancelling_call_cancels_handler() -> None:
    async def scenario() -> None:
        device, events = Device("sleeper", group="sleepers"), []

        @device.action
        async def sleep() -> None:
            events.append("began")
            try:
                await asyncio.sleep(10 * TIMEOUT)
            finally:
                events.append("ended")

        async with served((device, DEVICES[0])), AsyncClient(*API) as client:
            call = asyncio.create_task(client.call("sleepers", "sleep", timeout=TIMEOUT, connect_wait=TIMEOUT))
            await until(lambda: events == ["began"])
            call.cancel()
            await until(lambda: events == ["began", "ended"])

    run(scenario)


def test_cluster_failures_raise_matching_exception_type() -> None:
    async def scenario() -> None:
        device = Device("failing", group="failures")

        @device.action
        async def fail(value: dict[str, int]) -> None:
            raise LookupError(f"no room {value['room']}")

        async with served((device, DEVICES[0])), AsyncClient(*API) as client:
            with pytest.raises(Executed, match="DEVICE_ERROR: LookupError: no room 7") as caught:
                await client.call("failures", "fail", {"room": 7}, connect_wait=TIMEOUT)
            assert caught.value.device_id == "failing"
            with pytest.raises(NotExecuted, match="ACTION_UNKNOWN"):
                await client.call("failures", "sing", connect_wait=TIMEOUT)
        with pytest.raises(NotExecuted, match="NO_DEVICE"):
            await AsyncClient(API[0]).call("nobody", "fail")

    run(scenario)


def test_device_with_hung_threads_is_ejected() -> None:
    async def scenario() -> None:
        device, released = Device("hanging", group="hangers", capacity=2), threading.Event()

        @device.action
        def hang(_: object, call: Call) -> None:
            released.wait(10 * TIMEOUT)
            assert call.cancelled

        async with served((device, DEVICES[0])), AsyncClient(*API) as client:
            reason, deadline = "", time.monotonic() + TIMEOUT
            while reason != "DEVICE_EJECTED":
                assert time.monotonic() < deadline, reason
                with pytest.raises(CallError) as caught:
                    await client.call("hangers", "hang", device="hanging", timeout=0.5)
                reason = caught.value.reason
            released.set()

    run(scenario)


def test_queued_command_runs_when_device_connects() -> None:
    async def scenario() -> None:
        device, runs = Device("late", group="latecomers"), []

        @device.action
        def double(value: int, call: Call) -> int:
            runs.append(call.metadata)
            # Run long enough for the watch to observe the RUNNING state.
            time.sleep(0.5)
            return 2 * value

        async with served((device, DEVICES[0])):
            pass
        # Use a single node, because other nodes may apply the command's completion slightly later.
        async with AsyncClient(API[0]) as client:
            commands = client.commands
            sent = await commands.send("latecomers", "double", 21, device="late", metadata={"by": "test"})
            assert (sent.command.state, sent.count) == ("QUEUED", 1)
            again = await commands.send("latecomers", "double", 21, device="late", key=sent.key)
            assert again.command.command_id == sent.command.command_id, "resending a key should return the same command"
            async with served((device, DEVICES[-1])), commands.watch(key=sent.key) as changes:
                async for command in changes:
                    if command.end_time:
                        break
                assert command.state == "SUCCEEDED"
            command = await commands.get(command.command_id)
            assert (command.answer.value, command.value, command.attempts) == (42, 21, 1)
            assert command.start_time >= command.create_time
            assert runs == [{"by": "test"}]
            listed = [one.command_id async for one in commands.list(key=sent.key, states=["SUCCEEDED"])]
            assert listed == [command.command_id]
            assert (await client.commands.count(key=sent.key)).succeeded == 1
            result = await client.commands.cancel_all(sent.key)
            assert (result.cancelled, result.count) == (0, 1)

    run(scenario)


async def emits(device: Device, topic: str, value: object) -> None:
    """Emits an event repeatedly, because a subscription takes a moment to reach all nodes."""
    while True:
        device.emit(topic, value)
        await asyncio.sleep(0.1)


def test_device_events_reach_subscribers_on_other_nodes() -> None:
    async def scenario() -> None:
        device = Device("reporter", group="news")
        async with AsyncClient(API[-1]) as client, client.events(group="news", topic="door*") as events:
            await events.ready()
            async with served((device, DEVICES[0])):
                emitting = asyncio.create_task(emits(device, "door/1", {"open": True}))
                event = await anext(events)
                emitting.cancel()
            assert (event.topic, event.value, event.device_id) == ("door/1", {"open": True}, "reporter")
            assert event.groups == ["news"]

    run(scenario)


def test_documented_command_and_event_examples_run() -> None:
    page = (Path(__file__).parents[4] / "docs/calling/python.md").read_text()
    blocks = re.findall(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    names = ("commands.send", "rollouts.start", ".events(", ".broadcast(")
    command, rollout, subscriber, broadcast = (next(block for block in blocks if name in block) for name in names)

    def output_of(block: str) -> str:
        """Runs a code block and returns its output, stopping after the first printed event."""

        class Output(StringIO):
            def write(self, text: str) -> int:
                if "door" in self.getvalue() and text == "\n":
                    raise EOFError
                return super().write(text)

        with Client(*API) as client, redirect_stdout(Output()) as output, suppress(EOFError):
            exec(block, {"client": client})
        return output.getvalue()

    async def scenario() -> None:
        board = Device("board-1", group="boards")

        @board.action
        def temperature(value: dict[str, int]) -> dict[str, object]:
            return {"celsius": 21.5, **value}

        async with served((board, DEVICES[0])):
            # Wait until the device is reachable through every node, because the example may use any of them.
            for node in API:
                async with AsyncClient(node) as client:
                    await client.call("boards", "temperature", {}, device="board-1", connect_wait=TIMEOUT)
            output = await asyncio.to_thread(output_of, broadcast)
            assert output == "board-1 ['temperature']\nboard-1 {'celsius': 21.5, 'room': 7}\n"
            output = await asyncio.to_thread(output_of, command)
            assert output.endswith("SUCCEEDED {'celsius': 21.5, 'room': 7}\n")
            assert await asyncio.to_thread(output_of, rollout) == "COMPLETED 1 0\n"
            emitting = asyncio.create_task(emits(board, "door", {"open": True}))
            assert await asyncio.to_thread(output_of, subscriber) == "door board-1 {'open': True}"
            emitting.cancel()

    run(scenario)


async def until_streams_work(device: Device, group: str) -> None:
    """Waits until every node streams from `device`. Below feature level 9, the pieces are collected instead."""

    @device.action
    def probe():
        yield b"probe"

    for api in API:
        async with AsyncClient(api) as client:
            while True:
                with suppress(NotExecuted):
                    async with client.stream_reply(group, "probe", connect_wait=TIMEOUT, timeout=TIMEOUT) as reply:
                        if reply._reader.stream_id:
                            break
                await asyncio.sleep(0.05)


def test_stream_is_intact_after_device_and_caller_lose_their_connections() -> None:
    async def scenario() -> None:
        device, whole = Device("archive", group="archives", capacity=1), os.urandom(12_000_000)
        device.action("dump")(lambda: (whole[at : at + 50_000] for at in range(0, len(whole), 50_000)))
        async with Proxy(DEVICES[0]) as uplink, Proxy(API[-1]) as front, served((device, uplink.url)):
            await until_streams_work(device, "archives")
            digest, size, cuts = hashlib.sha256(), 0, [uplink, front]
            async with AsyncClient(front.url) as client, client.stream_reply("archives", "dump") as reply:
                async for data in reply:
                    digest.update(data)
                    size += len(data)
                    if cuts and size > len(whole) / (len(cuts) + 1):
                        asyncio.get_running_loop().call_later(0.001, cuts.pop().cut)
            assert (digest.digest(), cuts) == (hashlib.sha256(whole).digest(), [])

    run(scenario)


def test_streams_end_fail_and_free_a_device_of_capacity_one() -> None:
    device, closed = Device("single", group="singles", capacity=1), threading.Event()

    @device.action
    async def endless():
        try:
            while True:
                yield bytes(1_000_000)
        finally:
            closed.set()

    @device.action
    def fail():
        yield "first\n"
        raise ValueError("no second line")

    def call(client: Client) -> None:
        with client.stream_reply("singles", "endless") as reply:
            assert next(reply)
        assert closed.wait(TIMEOUT)
        with client.stream_reply("singles", "fail") as reply:
            lines = reply.lines()
            assert next(lines) == "first"
            with pytest.raises(Executed, match=r"DEVICE_ERROR.*no second line"):
                next(lines)
        assert b"".join(client.stream_reply("singles", "probe")) == client.call("singles", "probe").value == b"probe"
        with pytest.raises(Executed, match="PAYLOAD_TOO_LARGE"):
            client.call("singles", "endless")

    async def scenario() -> None:
        async with served((device, DEVICES[0])):
            await until_streams_work(device, "singles")
            with Client(*API) as client:
                await asyncio.to_thread(call, client)

    run(scenario)


def test_documented_stream_examples_run() -> None:
    def example(page: str) -> str:
        text = (Path(__file__).parents[4] / "docs" / page).read_text().partition("## Streamed replies")[2]
        return re.search(r"^```python\n(.*?)^```", text, re.MULTILINE | re.DOTALL)[1]

    async def scenario() -> None:
        board = Device("board-2", group="boards")
        exec(example("devices/python.md"), {"board": board})
        async with served((board, DEVICES[0])):
            await until_streams_work(board, "boards")
            with Client(*API) as client, redirect_stdout(StringIO()) as output:
                await asyncio.to_thread(exec, example("calling/python.md"), {"client": client})
            assert output.getvalue() == "board-2 application/x-ndjson\n0\n50\n100\n"
            async with AsyncClient(*API) as client, client.stream_reply("boards", "ticks") as reply:
                assert reply.content_type == "text/event-stream"
                assert [line async for line in reply.lines() if line] == ["data: 0", "data: 1", "data: 2"]

    run(scenario)


@asynccontextmanager
async def fleet(group: str, install: Callable[[], None]) -> AsyncIterator[None]:
    """Serves four devices, of which the last three have the label `site`."""
    devices = [Device(f"{group}-{number}", group=group, labels={"site": "a"} if number else {}) for number in range(4)]
    for device in devices:
        device.action("install")(install)
    async with served(*((device, DEVICES[0]) for device in devices)):
        yield


def test_devices_are_listed_in_pages_and_receive_a_broadcast(monkeypatch) -> None:
    monkeypatch.setattr(limits, "DEVICE_PAGE", 2)
    is_first = iter([True])

    def install() -> None:
        if next(is_first, False):
            raise OSError("disk full")

    async def scenario() -> None:
        async with fleet("signs", install), AsyncClient(API[0]) as client:
            listed = [each async for each in client.devices(group="signs", labels={"site": "a"}, with_health=True)]
            assert [(each.device_id, each.health) for each in listed] == [(f"signs-{n}", "READY") for n in (1, 2, 3)]
            results = [each async for each in client.broadcast("signs", "install", labels={"site": "a"})]
            assert sorted(each.device_id for each in results) == [each.device_id for each in listed]
            assert [type(each.error) for each in results if not each.answer] == [Executed]
            with pytest.raises(NotExecuted, match="NO_DEVICE"):
                await client.broadcast("nobody", "install").ready()
            with pytest.raises(NotExecuted, match="INVALID_ARGUMENT"):
                await client.broadcast("signs", "x" * 200).ready()

    run(scenario)


def test_rollout_pauses_at_a_failure_and_is_resumed_and_retried() -> None:
    runs = []

    def install() -> None:
        runs.append(1)
        if len(runs) <= 2:
            raise OSError("disk full")

    async def scenario() -> None:
        async with fleet("waves", install), AsyncClient(*API) as client:
            rollouts = client.rollouts
            started = await rollouts.start(
                "waves", "install", key="v1", all_devices=True, waves=[25, 50, 100], wave_wait=0
            )
            first, its_id = started.rollout, started.rollout.rollout_id
            assert (first.devices, first.waves, first.wave_wait, first.max_failed) == (4, (25, 50, 100), 0, 0)
            paused = await rollouts.wait(its_id)
            assert (paused.state, paused.pause_reason) == ("PAUSED", "TOO_MANY_FAILURES")
            assert (paused.failed, paused.not_sent, len(runs)) == (1, 3, 1)
            assert (await rollouts.get(its_id), await rollouts.list(group="waves", key="v1")) == (paused, [paused])
            failed = await anext(client.commands.list(group="waves", states=["FAILED"], min_index=paused.revision))
            assert (failed.rollout_id, failed.sender, failed.idempotent) == (its_id, paused.sender, False)

            assert (await rollouts.resume(its_id)).retried == 0
            assert ((await rollouts.wait(its_id)).failed, len(runs)) == (2, 2)
            assert (await rollouts.resume(its_id, retry_failed=True)).retried == 2
            last = [change async for change in rollouts.watch(its_id)][-1]
            assert (last.state, last.succeeded, last.failed, last.pause_reason) == ("COMPLETED", 4, 0, None)
            assert len(runs) == 6

    run(scenario)


def test_scheduled_rollout_is_followed_over_a_cut_connection_until_it_is_cancelled() -> None:
    def operate(proxy_url: str, cut: Callable[[], object]) -> None:
        with Client(*API) as client, Client(proxy_url) as follower:
            rollouts, night = client.rollouts, datetime.now(timezone(timedelta(hours=8))) + timedelta(hours=1)
            night = night.replace(microsecond=0)
            options = {"labels": {"site": "a"}, "max_failed_percent": 2.5, "start_time": night}
            rollout = rollouts.start("night", "install", key="v1", **options).rollout
            assert (rollout.state, rollout.devices, rollout.start_time) == ("SCHEDULED", 3, night)
            assert (rollout.max_failed, rollout.max_failed_percent, rollout.wave_wait) == (None, 2.5, 120)
            with pytest.raises(NotExecuted, match="NO_DEVICE"):
                rollouts.start("night", "install", key="v2", labels={"site": ""})
            with pytest.raises(TimeoutError):
                rollouts.wait(rollout.rollout_id, timeout=0.3)
            changes = follower.rollouts.watch(rollout.rollout_id, min_index=rollout.revision)
            assert next(changes).state == "SCHEDULED"
            cut()
            assert rollouts.cancel(rollout.rollout_id).cancelled == 3
            assert list(changes)[-1].state == "CANCELLED"
            with pytest.raises(NotExecuted, match="ROLLOUT_ENDED"):
                rollouts.resume(rollout.rollout_id)
            with pytest.raises(NotExecuted, match="UNKNOWN_ROLLOUT"):
                rollouts.wait("999999")

    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        async with fleet("night", lambda: None), Proxy(API[0]) as proxy:
            await asyncio.to_thread(operate, proxy.url, lambda: loop.call_soon_threadsafe(proxy.cut))

    run(scenario)
