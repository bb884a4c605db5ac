"""Tests how devices compress replies, and how callers decompress them."""

import gzip
import os

import pytest
from device_node import Node, play
from http_node import OK, Answer, failure, http_node
from test_client import both

from rollcall_gateway import Device, Executed, NotExecuted, Reply
from rollcall_gateway._caller import limits
from rollcall_gateway._session import messages as wire

MARKER = {"rollcall-content-encoding": "gzip"}
TEXT = b"[" + b"1, " * 1_000 + b"1]"
GZIPPED = {**OK, "content-encoding": "gzip"}


def result_of(reply, *, accept_gzip=True, max_payload=0, **options):
    device, results = Device("d", group="g"), []
    device.action("get")(lambda: reply)

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome(max_payload_bytes=max_payload)
        await peer.call(1, "get", accept_gzip=accept_gzip)
        results.append(await peer.expect(wire.Result, tag=1))

    play(device, script, **options)
    return results[0]


@pytest.mark.parametrize(
    "reply",
    [
        Reply(TEXT, "application/problem+JSON", {"a": "b"}),
        Reply(TEXT * 100, "text/csv"),
        Reply(TEXT[:1_024], "image/svg+xml"),
        Reply(TEXT),
    ],
)
def test_text_reply_is_compressed(reply) -> None:
    result = result_of(reply)
    assert (gzip.decompress(result.payload), result.payload_bytes) == (reply.payload, len(result.payload))
    assert (result.content_type, result.metadata) == (reply.content_type, {**reply.metadata, **MARKER})


@pytest.mark.parametrize(
    ("reply", "options"),
    [
        (Reply(TEXT), {"accept_gzip": False}),
        (Reply(TEXT), {"compression": False}),
        (Reply(TEXT[:1_023]), {}),
        (Reply(TEXT[1:]), {}),
        (Reply(TEXT, "image/png"), {}),
        (Reply(os.urandom(2_000), "text/plain"), {}),
        (Reply(TEXT, "", {str(number): "" for number in range(64)}), {}),
        (Reply(TEXT, "", {"rollcall-content-encoding": "br"}), {}),
    ],
)
def test_other_reply_is_sent_unchanged(reply, options) -> None:
    result = result_of(reply, **options)
    assert (result.payload, result.metadata) == (reply.payload, reply.metadata)


def test_payload_limit_applies_before_compression() -> None:
    assert "the node's limit is 2000" in result_of(Reply(TEXT), max_payload=2_000).error.message


def test_cached_and_replayed_results_keep_marker() -> None:
    device = Device("d", group="g")
    device.action("get")(lambda: Reply(TEXT))

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        for tag in (1, 2):
            await peer.call(tag, "get", accept_gzip=True, idempotent=True, request_id="r")
            await peer.expect(wire.Result, tag=tag, metadata=MARKER)
        peer.socket.transport.abort()
        peer = await mock.peer()
        await peer.welcome(resumed=True)
        assert gzip.decompress((await peer.expect(wire.Result, token=b"t1", metadata=MARKER)).payload) == TEXT

    play(device, script)


@both
@pytest.mark.parametrize("payload", [TEXT, TEXT * 1_000], ids=["small", "large"])
def test_http_reply_is_decompressed(call, payload) -> None:
    with http_node(lambda _: Answer(200, gzip.compress(payload), {**GZIPPED, "rollcall-metadata": "a=b"})) as node:
        answer = call([node.url], "g", "a")
    assert (answer.payload, answer.metadata) == (payload, {"a": "b"})
    assert node.requests[0].headers["accept-encoding"] == "gzip"


@both
def test_caller_can_turn_compression_off(call) -> None:
    with http_node(lambda _: Answer()) as node:
        call([node.url], "g", "a", options={"compression": False})
    assert "accept-encoding" not in node.requests[0].headers


@both
@pytest.mark.parametrize(
    ("body", "reason"),
    [
        (gzip.compress(bytes(10_001)), "PAYLOAD_TOO_LARGE"),
        (gzip.compress(TEXT)[:-1], "REPLY_LOST"),
        (gzip.compress(bytes(9_000)) + gzip.compress(b"small"), "REPLY_LOST"),
        (TEXT, "REPLY_LOST"),
        (b"", "REPLY_LOST"),
    ],
    ids=["too large", "truncated", "beyond its trailer", "not gzip", "empty"],
)
def test_corrupt_or_oversized_reply_fails_as_executed(call, body, reason, monkeypatch) -> None:
    monkeypatch.setattr(limits, "DECOMPRESSED_BYTES", 10_000)
    with http_node(lambda _: Answer(200, body, GZIPPED)) as node, pytest.raises(Executed, match=reason):
        call([node.url], "g", "a", idempotent=True)
    assert len(node.requests) == 1


@both
def test_error_that_proxy_has_compressed_is_decoded(call) -> None:
    error = failure(404, "NOT_EXECUTED", code="failed_precondition", reason="NO_DEVICE")
    compressed = Answer(404, gzip.compress(error.body), {**error.headers, "content-encoding": "gzip"})
    with http_node(lambda _: compressed) as node, pytest.raises(NotExecuted, match="NO_DEVICE"):
        call([node.url], "g", "a")
