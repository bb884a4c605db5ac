"""Tests that the package's parsers run in linear time and limit the size of their buffers."""

import gc
import time
import tracemalloc

import pytest

from rollcall_gateway._caller import limits
from rollcall_gateway._caller.http1 import BadResponse, ResponseReader
from rollcall_gateway._caller.metadata import read_metadata
from rollcall_gateway._session import messages as wire
from rollcall_gateway._session.receive_credit import Assembly, ReceiveCredit
from rollcall_gateway._values import decode_value

OK = b"HTTP/1.1 200 OK\r\n"
INTERIM = b"HTTP/1.1 100 Continue\r\n\r\n"
CHUNKED = OK + b"transfer-encoding: chunked\r\n\r\n"


def stream(head, piece):
    def read(count):
        reader = ResponseReader()
        reader.feed(head)
        for _ in range(count):
            reader.feed(piece)
            reader.part()

    return read


def frame(count):
    call = wire.Call(metadata={str(number): "" for number in range(count)})
    wire.decode_frame(wire.FROM_NODE, wire.encode_frame(wire.FROM_NODE, 1, call))


def credit(count):
    table = ReceiveCredit(count)
    for key in range(count):
        table.begin(key, 1)


WORK = {
    "one long line in chunks": stream(CHUNKED, b"100\r\n" + b"x" * 256 + b"\r\n"),
    "one long line until close": stream(OK + b"\r\n", b"x" * 256),
    "headers byte by byte": stream(OK, b"\r"),
    "metadata": lambda count: read_metadata({"rollcall-metadata": ",".join(f"{key}=%41" for key in range(count))}),
    "media type": lambda count: decode_value(b"a", "text/plain" + '; a="' * 10 * count),
    "frame": frame,
    "credit": credit,
}


def cpu_time(work, count):
    times = []
    gc.disable()
    try:
        for _ in range(3):
            start = time.thread_time()
            work(count)
            times.append(time.thread_time() - start)
    finally:
        gc.enable()
    return min(times)


def peak_memory(work, count):
    tracemalloc.start()
    try:
        work(count)
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("name", WORK)
def test_cpu_time_and_memory_scale_linearly(name) -> None:
    # Quadratic work would cost a hundred times as much.
    assert cpu_time(WORK[name], 10_000) < 40 * cpu_time(WORK[name], 1_000)
    assert peak_memory(WORK[name], 10_000) < 40 * peak_memory(WORK[name], 1_000)


def test_empty_payload_chunks_use_no_memory() -> None:
    def push(count):
        assembly = Assembly(b"a", 2)
        for _ in range(count):
            assembly.push(b"", last=False)

    assert peak_memory(push, 10_000) < 2 * peak_memory(push, 1_000) + 1_000


@pytest.mark.parametrize(
    ("head", "piece"),
    [
        (INTERIM, INTERIM),
        (OK, b"a: b\r\n"),
        (CHUNKED, b"0"),
        (CHUNKED + b"0\r\n", b"a: b\r\n"),
        (CHUNKED, b"1\r\na\r\n"),
        (OK + b"\r\n", b"a"),
    ],
)
def test_response_buffering_is_bounded(head, piece, monkeypatch) -> None:
    monkeypatch.setattr(limits, "HEADER_BYTES", 500)
    monkeypatch.setattr(limits, "BODY_BYTES", 500)
    with pytest.raises(BadResponse, match="500 bytes"):
        stream(head, piece * 10)(100)
