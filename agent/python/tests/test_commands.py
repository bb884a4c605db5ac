"""Tests device commands and event subscriptions against a mock node that sends protobuf JSON."""

import asyncio
import json
import threading
import time
from base64 import b64encode
from datetime import datetime, timezone

import pytest
from http_node import Answer, HttpNode, Request, http_node

from rollcall_gateway import AsyncClient, Client, Executed, NotExecuted
from rollcall_gateway._caller import limits

JSON = {"content-type": "application/json"}
STORED = {
    "command_id": "c1",
    "namespace": "default",
    "group": "boards",
    "device_id": "board-1",
    "action": "update",
    "key": "k",
    "state": "COMMAND_STATE_QUEUED",
    "max_attempts": 10,
    "create_time": "2026-12-21T10:00:00.123456789Z",
    "expire_time": "2026-12-22T10:00:00Z",
}
SUCCEEDED = {
    **STORED,
    "state": "COMMAND_STATE_SUCCEEDED",
    "attempts": 2,
    "end_time": "2026-12-21T10:01:00Z",
    "response": {
        "payload": b64encode(b'{"ok":true}').decode(),
        "content_type": "application/json",
        "device_id": "board-1",
        "node": "n1",
        "index": "9",
    },
}
FAILED = {
    **STORED,
    "state": "COMMAND_STATE_FAILED",
    "failure": {
        "code": 2,
        "reason": "REASON_DEVICE_ERROR",
        "outcome": "OUTCOME_EXECUTED",
        "message": "no room",
        "device_id": "board-1",
    },
}
UNAVAILABLE = Answer(503, b'{"code": "unavailable", "message": "no leader"}', JSON)


def message(fields: dict[str, object]) -> Answer:
    return Answer(200, json.dumps(fields).encode(), JSON)


def sequence(*answers):
    left = list(answers)
    return lambda _: left.pop(0)


def plain(url, ask, count=None, **options):
    """Returns the client's result, or the first items if it is a stream."""
    with Client(url, **options) as client:
        answer = ask(client)
        if count is None:
            return answer
        answer.ready()
        return [item for _, item in zip(range(count), answer, strict=False)]


def with_asyncio(url, ask, count=None, **options):
    async def run():
        async with AsyncClient(url, **options) as client:
            if count is None:
                return await ask(client)
            stream = ask(client)
            await stream.ready()
            return [await anext(stream) for _ in range(count)]

    return asyncio.run(asyncio.wait_for(run(), 60))


both = pytest.mark.parametrize("do", [plain, with_asyncio])


def bodies(node: HttpNode) -> list[object]:
    return [json.loads(request.body) for request in node.requests]


@both
def test_send_retries_with_same_command_key(do) -> None:
    stored = message({"command": STORED, "key": "k", "commands": "1", "index": "7", "cluster_id": "c"})
    options = {"device": "board-1", "ttl": 90, "max_attempts": 3, "timeout": 1.5, "metadata": {"by": "shop"}}
    options |= {"idempotent": True, "concurrent": False}
    with http_node(sequence(UNAVAILABLE, stored)) as node:
        sent = do(node.url, lambda client: client.commands.send("boards", "update", {"version": 7}, **options))
    first, second = bodies(node)
    assert first == second
    assert second.pop("key") == sent.key
    assert second == {
        "group": "boards",
        "action": "update",
        "device_id": "board-1",
        "payload": b64encode(b'{"version":7}').decode(),
        "content_type": "application/json",
        "metadata": {"by": "shop"},
        "labels": {},
        "ttl": "90s",
        "max_attempts": 3,
        "idempotent": True,
        "timeout": "1.5s",
    }
    request = node.requests[0]
    assert request.path == "/rollcall.v1.CommandService/SendCommand"
    assert 29_000 < int(request.headers["connect-timeout-ms"]) <= 30_000
    assert (sent.count, sent.refused, sent.index) == (1, 0, 7)
    assert sent.command
    assert (sent.command.command_id, sent.command.state, sent.command.attempts) == ("c1", "QUEUED", 0)
    assert sent.command.create_time == datetime(2026, 12, 21, 10, 0, 0, 123456, tzinfo=timezone.utc)
    assert sent.command.end_time is None


@both
def test_get_and_cancel_decode_command_result(do) -> None:
    sent = {"payload": b64encode(b"abc").decode(), "content_type": "text/plain", "metadata": {"by": "shop"}}
    with http_node(sequence(message({"command": SUCCEEDED, **sent}), message({"command": FAILED}))) as node:
        command = do(node.url, lambda client: client.commands.get("c1", min_index=7))
        assert (command.value, command.metadata, command.attempts) == ("abc", {"by": "shop"}, 2)
        assert (command.answer.value, command.answer.node, command.error) == ({"ok": True}, "n1", None)
        command = do(node.url, lambda client: client.commands.cancel("c1"))
        assert isinstance(command.error, Executed)
        assert (command.error.reason, command.error.device_id, command.answer) == ("DEVICE_ERROR", "board-1", None)
    assert bodies(node) == [{"command_id": "c1", "min_index": "7"}, {"command_id": "c1"}]


@both
def test_list_follows_page_tokens(do) -> None:
    pages = [message({"commands": [STORED, SUCCEEDED], "next_page_token": "more"}), message({"commands": [FAILED]})]
    with http_node(sequence(*pages)) as node:
        commands = do(node.url, lambda client: client.commands.list(group="boards", states=["QUEUED", "FAILED"]), 3)
    assert [command.state for command in commands] == ["QUEUED", "SUCCEEDED", "FAILED"]
    wanted = {"group": "boards", "states": ["COMMAND_STATE_QUEUED", "COMMAND_STATE_FAILED"]}
    assert bodies(node) == [wanted, {**wanted, "page_token": "more"}]


@both
def test_permanent_error_is_raised_without_retry(do) -> None:
    refused = Answer(404, b'{"code": "not_found", "reason": "NO_DEVICE", "message": "nobody knows it"}', JSON)
    page = Answer(200, b"<h1>Welcome</h1>\n", {"content-type": "text/html"})
    with http_node(sequence(refused, refused, page)) as node:
        with pytest.raises(NotExecuted, match="NO_DEVICE: nobody knows it"):
            do(node.url, lambda client: client.commands.send("g", "a", device="d"))
        with pytest.raises(NotExecuted, match="NO_DEVICE"):
            do(node.url, lambda client: client.events(), 1)
        with pytest.raises(NotExecuted, match="not from a Rollcall node"):
            do(node.url, lambda client: client.events(), 1)


@both
def test_watch_yields_changes_and_reconnects(do) -> None:
    # A message without a command marks the end of the initial snapshot.
    answers = [Answer(headers=JSON, messages=[{"command": command}, {}, None]) for command in (STORED, SUCCEEDED)]
    with http_node(sequence(*answers)) as node:
        commands = do(node.url, lambda client: client.commands.watch(key="k"), 2)
    assert [command.state for command in commands] == ["QUEUED", "SUCCEEDED"]


def event(topic: str, **more: object) -> dict[str, object]:
    fields = {"device_id": "d1", "topic": topic, "payload": b64encode(b'{"open":true}').decode(), "node": "n1"}
    return {**fields, "content_type": "application/json", "time": "2026-12-21T10:00:00Z", "epoch": "5", **more}


@both
def test_events_report_lost_counts_and_gaps(do) -> None:
    stops = {"error": {"code": "unavailable", "reason": "SHUTTING_DOWN", "message": "it stops"}}
    left = {"payload": "", "content_type": "", "disconnect_reason": "DISCONNECT_REASON_CLOSED"}
    answers = [
        [
            {},
            {"lost": "2"},
            {"event": event("door/1", groups=["doors"]), "lost": "3"},
            {"event": event("door/2")},
            stops,
        ],
        [{}, None],
        [{}, {"event": event("rollcall.disconnected", **left)}],
    ]
    options = {"group": "doors", "labels": {"site": "hz1"}, "topic": "door/*", "queue": "log", "namespace": "blue"}
    with http_node(sequence(*(Answer(headers=JSON, messages=messages) for messages in answers))) as node:
        first, second, third = do(node.url, lambda client: client.events(**options), 3)
        until = time.monotonic() + 20
        while node.open and time.monotonic() < until:
            time.sleep(0.01)
        assert not node.open, "client should close the connection"
    assert bodies(node) == [{**options, "announce_end": True}] * 3
    assert "connect-timeout-ms" not in node.requests[0].headers, "stream should have no deadline"
    assert (first.topic, first.value, first.device_id, first.groups) == ("door/1", {"open": True}, "d1", ["doors"])
    assert (first.time, first.epoch) == (datetime(2026, 12, 21, 10, tzinfo=timezone.utc), 5)
    assert [(one.lost, one.after_gap) for one in (first, second, third)] == [(5, False), (0, False), (0, True)]
    assert (third.reason, third.value) == ("CLOSED", None)


@both
def test_subscription_retries_hung_request_within_timeout(do, monkeypatch) -> None:
    monkeypatch.setattr(limits, "BEGIN_TIMEOUT", 0.05)
    released = threading.Event()

    def hangs_once(_: Request) -> Answer:
        if len(node.requests) == 1:
            released.wait(60)
        return Answer(headers=JSON, messages=[{}, {"event": event("door")}])

    with http_node(hangs_once) as node:
        assert len(do(node.url, lambda client: client.events(), 1)) == 1
        released.set()


@both
def test_subscription_fails_if_retry_delay_exceeds_timeout(do) -> None:
    too_long = Answer(503, b'{"code": "unavailable", "message": "no leader", "retry_after": 60}', JSON)
    answers = sequence(UNAVAILABLE, UNAVAILABLE, too_long)
    with http_node(answers) as node, pytest.raises(NotExecuted, match="no leader"):
        do(node.url, lambda client: client.events(timeout=20), 1)
    assert len(node.requests) == 3


def test_cancelled_stream_read_loses_no_events() -> None:
    released = threading.Event()

    def messages():
        yield {}
        released.wait(60)
        yield {"event": event("door")}

    async def run(url: str) -> str:
        async with AsyncClient(url) as client, client.events() as events:
            await events.ready()
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(events), 0.05)
            released.set()
            return (await anext(events)).topic

    with http_node(lambda _: Answer(headers=JSON, messages=messages())) as node:
        assert asyncio.run(run(node.url)) == "door"
        assert len(node.requests) == 1


def test_close_from_another_thread_ends_iteration() -> None:
    with http_node(lambda _: Answer(headers=JSON, messages=[{}])) as node, Client(node.url) as client:
        events = client.events()
        events.ready()
        threading.Timer(0.05, events.close).start()
        assert list(events) == []
    assert len(node.requests) == 1


@pytest.mark.parametrize("ask", [plain, with_asyncio])
def test_count_and_cancel_all_send_filters_and_convert_counts(ask) -> None:
    counted, cancelled = {"queued": "2", "active": "1", "index": "7"}, {"cancelled": "2", "commands": "3", "index": "8"}
    with http_node(sequence(message(counted), message(cancelled))) as node:
        counts = ask(node.url, lambda client: client.commands.count(key="k", device="board-1"))
        result = ask(node.url, lambda client: client.commands.cancel_all("k", group="boards"))
        with pytest.raises(ValueError, match="key"):
            ask(node.url, lambda client: client.commands.cancel_all(""))
    assert (counts.queued, counts.sent, counts.active, counts.index) == (2, 0, 1, 7)
    assert (result.cancelled, result.count, result.index) == (2, 3, 8)
    assert [(request.path.rpartition("/")[2], json.loads(request.body)) for request in node.requests] == [
        ("CountCommands", {"device_id": "board-1", "key": "k"}),
        ("CancelCommands", {"group": "boards", "key": "k"}),
    ]
