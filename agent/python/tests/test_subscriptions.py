"""Streams survive token expiry, proxies, changes of event loop, and forks."""

import asyncio
import json
import math
import os
import threading

import pytest
from http_node import Answer, http_node, raw_node
from test_commands import JSON, STORED, both, event, sequence, with_asyncio

from rollcall_gateway import AsyncClient, Client, NotExecuted
from rollcall_gateway._caller import limits

ENDED = {"error": {"code": "unauthenticated", "reason": "UNAUTHENTICATED", "outcome": "UNKNOWN", "message": "ended"}}
DRAINING = {"error": {"code": "unavailable", "reason": "SHUTTING_DOWN", "outcome": "NOT_EXECUTED", "message": ""}}
REFUSED = Answer(401, b'{"code": "unauthenticated", "reason": "UNAUTHENTICATED", "message": "refused"}', JSON)
DENIED = Answer(403, b'{"code": "permission_denied", "reason": "PERMISSION_DENIED", "message": "denied"}', JSON)
#: A message that is valid in both event and command streams.
ITEM = {"event": event("door"), "command": STORED}

streams = pytest.mark.parametrize("ask", [lambda client: client.events(), lambda client: client.commands.watch()])


def stream(*messages) -> Answer:
    return Answer(headers=JSON, messages=[{}, *messages])


@both
@streams
def test_stream_reopens_with_fresh_token(do, ask) -> None:
    tokens = iter([None, "first", None, "first", "second"])

    def token() -> str:
        if token := next(tokens):
            return token
        raise OSError("the issuer is down")

    with http_node(sequence(stream(ITEM, ENDED), REFUSED, stream(ITEM))) as node:
        assert len(do(node.url, ask, 2, token=token)) == 2
    authorizations = [request.headers["authorization"] for request in node.requests]
    assert authorizations == ["Bearer first", "Bearer first", "Bearer second"]


@both
@streams
@pytest.mark.parametrize(("refusal", "token"), [(REFUSED, "fixed"), (DENIED, lambda: "renewable")])
def test_stream_reopens_until_access_is_refused(do, ask, refusal, token) -> None:
    answers = sequence(stream(ITEM, ENDED), stream(ITEM, ENDED), refusal)
    with http_node(answers) as node, pytest.raises(NotExecuted, match=r"refused|denied"):
        do(node.url, ask, 3, token=token)
    assert len(node.requests) == 3


@both
def test_persistently_invalid_token_ends_stream(do) -> None:
    with http_node(lambda _: REFUSED) as node, pytest.raises(NotExecuted, match="refused"):
        do(node.url, lambda client: client.events(), 1, token=lambda: "wrong")
    assert len(node.requests) == 4
    answers = iter([stream(ITEM, ENDED)])
    with http_node(lambda _: next(answers, REFUSED)) as node, pytest.raises(NotExecuted, match="UNAUTHENTICATED"):
        do(node.url, lambda client: client.events(timeout=2), 2, token=lambda: "revoked")


@both
@pytest.mark.parametrize("version", [b"HTTP/1.0", b"HTTP/1.1"])
def test_unchunked_stream_is_read_incrementally_and_reconnects(do, version) -> None:
    line, is_cut = json.dumps(ITEM).encode() + b"\n", iter([True])

    def serve(connection) -> None:
        connection.sendall(version + b" 200 OK\r\n\r\n{}\n" + line + line[:20])
        if next(is_cut, False):
            connection.shutdown(1)
        while connection.recv(1_000):
            pass

    with raw_node(serve) as url:
        events = do(url, lambda client: client.events(), 2)
    assert [one.after_gap for one in events] == [False, True]


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_async_stream_reconnects_in_another_event_loop() -> None:
    with http_node(lambda _: stream(ITEM)) as node:
        events = AsyncClient(node.url).events()
        gaps = [asyncio.run(asyncio.wait_for(anext(events), 20)).after_gap for _ in range(2)]
    assert gaps == [False, True]


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_child_does_not_close_parent_stream() -> None:
    has_exited = threading.Event()

    def messages():
        yield {}
        has_exited.wait(60)
        yield ITEM

    with http_node(lambda _: Answer(headers=JSON, messages=messages())) as node, Client(node.url).events() as events:
        events.ready()
        child = os.fork()
        if child == 0:
            events.close()
            os._exit(0)
        os.waitpid(child, 0)
        has_exited.set()
        assert not next(events).after_gap


@both
def test_event_streams_overlap_when_a_node_announces_the_end(do) -> None:
    a, b, c, d, e = ({"event": event(topic)} for topic in "abcde")
    answers = sequence(stream(a, {"ending": True}, b, c, DRAINING), stream(c, d, {"gap": True}, e))
    with http_node(answers) as node:
        events = do(node.url, lambda client: client.events(), 5)
    assert "".join("~" * one.after_gap + one.topic for one in events) == "abcd~e"


class Missed(Exception):
    pass


def interrupt(count: int | None) -> None:
    raise Missed(count)


@both
@pytest.mark.parametrize(
    ("answers", "count"),
    [
        ([stream({"lost": "3"})], 3),
        ([stream({"gap": True})], None),
        ([stream(None), stream()], None),
    ],
)
def test_missed_events_are_reported_without_a_further_event(do, answers, count) -> None:
    with http_node(sequence(*answers)) as node, pytest.raises(Missed) as missed:
        do(node.url, lambda client: client.events(on_missed=interrupt), 1)
    assert missed.value.args == (count,)


@both
def test_handover_without_proof_of_overlap_is_reported_without_a_further_event(do, monkeypatch) -> None:
    monkeypatch.setattr(limits, "CAUGHT_UP_AFTER", math.inf)
    monkeypatch.setattr(limits, "OVERLAP_TIMEOUT", 0.01)
    is_reported = threading.Event()
    counts = []

    def successor():
        yield {}
        is_reported.wait(60)
        yield ITEM

    def on_missed(count: int | None) -> None:
        counts.append(count)
        is_reported.set()

    with http_node(sequence(stream({"ending": True}, DRAINING), Answer(messages=successor()))) as node:
        (received,) = do(node.url, lambda client: client.events(on_missed=on_missed), 1)
    assert (counts, received.after_gap, len(node.requests)) == ([None], True, 2)


@both
def test_missed_events_are_logged_by_default_and_marked_on_the_next_event(do, caplog) -> None:
    with http_node(sequence(stream({"lost": "3"}, {"gap": True}, {**ITEM, "lost": "1"}))) as node:
        (received,) = do(node.url, lambda client: client.events(), 1)
    assert (received.lost, received.after_gap) == (4, True)
    assert caplog.messages == ["a subscription has lost 3 events", "a subscription may have missed events"]


def test_only_the_async_client_takes_an_async_on_missed() -> None:
    counts = []

    async def on_missed(count: int | None) -> None:
        await asyncio.sleep(0)
        counts.append(count)

    with http_node(sequence(stream({**ITEM, "lost": "2"}))) as node:
        with_asyncio(node.url, lambda client: client.events(on_missed=on_missed), 1)
        with pytest.raises(TypeError, match="needs an AsyncClient"):
            Client(node.url).events(on_missed=on_missed)
    assert counts == [2]
