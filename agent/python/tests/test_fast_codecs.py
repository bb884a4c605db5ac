"""Compares the specialized codecs with the general one, and the WebSocket framing with the `websockets` library."""

from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from websockets.frames import Frame, Opcode
from websockets.protocol import Protocol, Side
from websockets.utils import apply_mask

from rollcall_gateway._caller import stream_codec
from rollcall_gateway._caller.stream_codec import InvokeResponse, InvokeStreamResponse, decode_results
from rollcall_gateway._session import messages as wire
from rollcall_gateway._session.call_codec import decode_call, encode_reply
from rollcall_gateway._session.codec import MalformedFrame, encode, read_varint, varint
from rollcall_gateway._websocket.frames import BadFrame, FrameReader, FrameWriter, portable_mask

SEEDED = settings(max_examples=100, derandomize=True, database=None, deadline=None)
SIZES = [0, 125, 126, 65_535, 65_536]

numbers = st.integers(0, 64).map(lambda bits: (1 << bits) - 1) | st.integers(0, 63).map(lambda bits: 1 << bits)
texts = st.text(max_size=4)
payloads = st.sampled_from([0, 1, 127, 128, 20_000]).map(bytes)
calls = st.builds(
    wire.Call,
    *(numbers, st.binary(max_size=20), numbers, texts, texts, st.sampled_from([None, 0.0, 0.25, 29.999, 1e12])),
    *(payloads, numbers, texts, st.just({}), st.booleans(), texts, st.booleans(), st.booleans()),
)


@SEEDED
@given(numbers, st.sampled_from([b"", b"\xff\xff\xff"]))
def test_varint_round_trips(number, rest) -> None:
    assert read_varint(varint(number) + rest, 0) == (number, max((number.bit_length() + 6) // 7, 1))


@SEEDED
@given(calls)
def test_call_and_reply_match_general_codec(call) -> None:
    frame = wire.encode_frame(wire.FROM_NODE, 1, call)
    assert (1, decode_call(frame)) == wire.decode_frame(wire.FROM_NODE, frame)
    result = wire.Result(call.tag, call.token, call.epoch, call.payload, len(call.payload), call.content_type)
    assert wire.decode_frame(wire.FROM_DEVICE, encode_reply(call, call.payload, call.content_type)) == (1, result)


def damaged(message):
    for at in range(len(message)):
        yield message[:at]
        for byte in (0x00, 0x7F, 0x80, 0xFF):
            yield message[:at] + bytes([byte]) + message[at + 1 :]


def test_damaged_call_is_left_to_general_codec_or_decoded_alike() -> None:
    call = wire.Call(300, b"token", 7, "echo", "r", 1.5, b"payload", 7, "a/b", group="g")
    for frame in damaged(wire.encode_frame(wire.FROM_NODE, 1, call)):
        if decoded := decode_call(frame):
            assert (1, decoded) == wire.decode_frame(wire.FROM_NODE, frame)


def test_damaged_results_are_rejected_or_decoded_alike(monkeypatch) -> None:
    def outcomes():
        reply = InvokeResponse(b"payload", "a/b", {}, "d", "n", "r", 300)
        for message in damaged(encode(InvokeStreamResponse(1, reply, more=[encode(InvokeStreamResponse(2, reply))]))):
            results = None
            with suppress(MalformedFrame):
                results = decode_results(message)
            yield results

    fast = list(outcomes())
    monkeypatch.setattr(stream_codec, "_decode_replies", lambda _: None)
    assert fast == list(outcomes())


def test_written_frames_are_valid() -> None:
    writer, server = FrameWriter(), Protocol(Side.SERVER)
    for size in SIZES:
        writer.add(b"x" * size)
    server.receive_data(writer.take())
    assert [bytes(frame.data) for frame in server.events_received()] == [b"x" * size for size in SIZES]
    assert portable_mask(b"seven b", b"mask") == apply_mask(b"seven b", b"mask")


@pytest.mark.parametrize("step", [1, 7, 1_000_000])
def test_frame_parsing_ignores_read_boundaries(step) -> None:
    frames = [Frame(Opcode.BINARY, b"x" * size) for size in SIZES]
    frames += [Frame(Opcode.TEXT, b"a", fin=False), Frame(Opcode.PING, b"p"), Frame(Opcode.CONT, b"b")]
    data, reader = b"".join(frame.serialize(mask=False) for frame in frames), FrameReader(65_536)
    messages = [message for at in range(0, len(data), step) for message in reader.feed(data[at : at + step])]
    assert messages == [*((2, b"x" * size) for size in SIZES), (9, b"p"), (1, b"ab")]


@pytest.mark.parametrize(
    "digits",
    ["8280", "c200", "8300", "8000", "0900", "0200" + "8200", "8205", "827f" + "ff" * 8, "0203616161" + "00026161"],
)
def test_invalid_or_oversized_frame_is_rejected(digits) -> None:
    with pytest.raises(BadFrame):
        FrameReader(4).feed(bytes.fromhex(digits))
