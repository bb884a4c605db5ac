"""Tests broadcasts and the listing of devices against a mock node."""

import asyncio
import threading
from datetime import datetime, timezone

import pytest
from http_node import Answer, http_node
from test_commands import FAILED, SUCCEEDED, UNAVAILABLE, bodies, both, message, sequence

from rollcall_gateway import AsyncClient, Client, Executed, OfflineDevices, PerhapsExecuted, SessionEnd
from rollcall_gateway._caller import limits

START = {"start": {"targets": "2"}}
REPLIED = {"result": {"device_id": "board-1", "response": SUCCEEDED["response"]}}
BROKE = {"result": {"device_id": "board-2", "failure": FAILED["failure"]}}
COMPLETE = Answer(messages=[START, REPLIED, BROKE, {"summary": {"targets": "2"}}])


def everything(ask):
    """Makes `ask` return all items of its stream, with either client."""

    async def collect(stream):
        return [item async for item in stream]

    return lambda client: collect(ask(client)) if isinstance(client, AsyncClient) else list(ask(client))


@both
def test_broadcast_yields_a_result_for_each_device(do) -> None:
    options = {"labels": {"site": 1}, "timeout": 60, "device_timeout": 0.5, "in_flight": 2, "request_id": "r"}
    with http_node(sequence(UNAVAILABLE, COMPLETE)) as node:
        replied, broke = do(node.url, everything(lambda client: client.broadcast("g", "a", b"hi", **options)))
    assert (replied.device_id, replied.answer.value, replied.error) == ("board-1", {"ok": True}, None)
    assert (broke.device_id, broke.answer, type(broke.error)) == ("board-2", None, Executed)
    request = {"group": "g", "action": "a", "payload": "aGk=", "content_type": "application/octet-stream"}
    expected = {**request, **options, "labels": {"site": "1"}, "timeout": "60s", "device_timeout": "0.5s"}
    assert bodies(node) == 2 * [{**expected, "metadata": {}, "idempotent": False}]


@both
@pytest.mark.parametrize(
    "answer",
    [
        None,
        Answer(messages=[START, REPLIED, None]),
        Answer(messages=[START, {"error": {"code": "unavailable", "message": "stopping"}}]),
        Answer(messages=[START]),
    ],
)
def test_interrupted_broadcast_has_an_unknown_outcome_and_is_not_repeated(do, answer, monkeypatch) -> None:
    # The node that stays silent is past its time as soon as it has begun.
    monkeypatch.setattr(limits, "BROADCAST_END_TIMEOUT", 0.01)
    monkeypatch.setattr(limits, "BROADCAST_TIMEOUT", 0.01)
    with http_node(lambda _: answer) as node, pytest.raises(PerhapsExecuted):
        do(node.url, everything(lambda client: client.broadcast("g", "a")))
    assert len(node.requests) == 1


@both
def test_idempotent_broadcast_is_repeated_with_the_same_request_id(do) -> None:
    with http_node(sequence(None, COMPLETE)) as node:
        do(node.url, everything(lambda client: client.broadcast("g", "a", idempotent=True)))
    first, second = bodies(node)
    assert first["request_id"] == second["request_id"]


def test_cancelled_wait_does_not_repeat_a_broadcast() -> None:
    has_arrived = threading.Event()

    async def run(url: str) -> None:
        results = AsyncClient(url).broadcast("g", "a")
        waiting = asyncio.create_task(results.ready())
        await asyncio.to_thread(has_arrived.wait)
        waiting.cancel()
        await asyncio.wait([waiting])
        with pytest.raises(PerhapsExecuted):
            await anext(results)

    def silence():
        has_arrived.set()
        yield from ()

    with http_node(sequence(Answer(messages=silence()), COMPLETE)) as node:
        asyncio.run(run(node.url))


def test_keyboard_interrupt_does_not_repeat_a_broadcast(monkeypatch) -> None:
    def interrupt() -> None:
        raise KeyboardInterrupt

    with http_node(lambda _: COMPLETE) as node:
        results = Client(node.url).broadcast("g", "a")
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(results, "_read", interrupt)
            results.ready()
        with pytest.raises(PerhapsExecuted):
            next(results)


def test_broadcast_that_is_never_read_is_reported(caplog) -> None:
    with http_node(lambda _: COMPLETE) as node:
        list(Client(node.url).broadcast("g", "read"))
        Client(node.url).broadcast("g", "forgotten")
    assert caplog.messages == ["the broadcast of 'forgotten' was not sent, because its results were never read"]


def test_broadcast_needs_a_group_or_labels() -> None:
    with pytest.raises(ValueError, match="needs a group or labels"):
        Client("http://127.0.0.1:1").broadcast(None, "a", labels={})


@both
def test_devices_are_listed_across_pages(do) -> None:
    online = {"device_id": "a", "session": {"node": "n1", "actions": ["x"]}, "health": "DEVICE_HEALTH_READY"}
    pages = [{"devices": [online], "next_page_token": "1"}, {"next_page_token": "2"}, {"devices": [{"device_id": "b"}]}]
    with http_node(sequence(*map(message, pages))) as node:
        devices = do(node.url, everything(lambda client: client.devices(group="g", connected=False)))
    seen = [(each.device_id, each.connected, each.node, each.actions, each.health) for each in devices]
    assert seen == [("a", True, "n1", ["x"], "READY"), ("b", False, None, [], None)]
    assert [(body["group"], body["disconnected_only"], body.get("page_token")) for body in bodies(node)] == [
        ("g", True, token) for token in (None, "1", "2")
    ]


@both
def test_broadcast_reports_offline_devices_if_the_node_names_any(do) -> None:
    offline = {"offline": {"count": "1200", "device_ids": ["c", "d"]}}
    reported = []
    with http_node(sequence(Answer(messages=[{"start": offline}, {"summary": offline}]), COMPLETE)) as node:
        for _ in range(2):
            do(node.url, everything(lambda client: client.broadcast("g", "a", on_offline=reported.append)))
    assert reported == [OfflineDevices(1200, ["c", "d"])]


@both
def test_listed_device_has_its_agent_and_last_disconnect(do) -> None:
    times = {"time": "2027-01-02T00:00:00Z", "last_seen_time": "2027-01-01T00:00:00Z"}
    end = {"reason": "DISCONNECT_REASON_CONNECTION_LOST", "message": "reset", "node": "n2", **times}
    page = {"devices": [{"device_id": "a", "agent": "rollcall-js/1", "last_disconnect": end}, {"device_id": "b"}]}
    with http_node(sequence(message(page))) as node:
        devices = do(node.url, everything(lambda client: client.devices()))
    ended, seen = (datetime(2027, 1, day, tzinfo=timezone.utc) for day in (2, 1))
    assert [(each.agent, each.last_disconnect) for each in devices] == [
        ("rollcall-js/1", SessionEnd(ended, "CONNECTION_LOST", "reset", "n2", seen)),
        (None, None),
    ]
