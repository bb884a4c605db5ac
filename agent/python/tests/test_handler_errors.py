"""Tests error codes, rejections and the descriptions of actions."""

import pickle
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from device_node import Peer
from http_node import failure, http_node
from test_device_streams import attached, device_with, every_kind, open_stream, read_all, result

from rollcall_gateway import Client, Device, HandlerError, NotExecuted, Rejected
from rollcall_gateway._caller.results import error_of
from rollcall_gateway._caller.stream_codec import decode_results
from rollcall_gateway._session import messages as wire


class OutOfPaper(HandlerError):
    code = "OUT_OF_PAPER"


class ForeignError(Exception):
    code = "ENOENT"
    rejected = True


class RejectingResult(dict[str, int]):
    def items(self) -> Any:
        raise Rejected("late", code="LATE")


@dataclass
class Job:
    pages: int

    def __post_init__(self) -> None:
        assert self.pages > 0


def with_code(error: HandlerError, code: Any) -> HandlerError:
    error.code = code
    return error


def error_from(handler: Callable[..., Any], payload: bytes = b"1") -> wire.HandlerError:
    errors = []

    @attached(device_with(handler))
    async def _(peer: Peer) -> None:
        await peer.call(1, "work", payload, content_type="application/json")
        errors.append((await result(peer, 1)).error)

    return errors[0]


@pytest.mark.parametrize(
    ("raised", "expected"),
    [
        (HandlerError("jam", code="JAM"), wire.HandlerError("jam", "JAM")),
        (OutOfPaper("tray 2"), wire.HandlerError("tray 2", "OUT_OF_PAPER")),
        (Rejected("no", code="a.B-1_"), wire.HandlerError("no", "a.B-1_", rejected=True)),
        (Rejected("no"), wire.HandlerError("no", rejected=True)),
        (with_code(HandlerError("jam"), object()), wire.HandlerError("jam")),
    ],
)
def test_explicit_errors_set_code_and_rejected(raised: Exception, expected: wire.HandlerError) -> None:
    def handler() -> None:
        # An exception from a process pool has been pickled.
        raise pickle.loads(pickle.dumps(raised))

    assert error_from(handler) == expected


@pytest.mark.parametrize("raised", [ForeignError(), NotExecuted("no", reason="REJECTED", code="x", error_code="BAD")])
def test_other_exceptions_are_ordinary_failures(raised: Exception) -> None:
    async def handler() -> None:
        raise raised

    error = error_from(handler)
    assert (error.code, error.rejected) == ("", False)


def test_result_cannot_reject_call_that_has_run() -> None:
    assert not error_from(lambda: RejectingResult(a=1)).rejected


@pytest.mark.parametrize("payload", [b"{", b'{"pages": "2"}', b'{"pages": 0}'])
def test_invalid_payload_is_rejected(payload: bytes) -> None:
    def handler(_job: Job) -> None:
        pass

    error = error_from(handler, payload)
    assert (error.code, error.rejected) == ("INVALID_PAYLOAD", True)


@every_kind
def test_rejection_after_first_piece_is_ordinary_error(kind: Callable[..., Any]) -> None:
    def pieces() -> Iterator[str]:
        yield "first"
        raise Rejected("no", code="BAD")

    @attached(device_with(kind(pieces)))
    async def _(peer: Peer) -> None:
        await open_stream(peer)
        assert (await read_all(peer))[1].error == wire.HandlerError("no", "BAD")

    assert error_from(kind(pieces)) == wire.HandlerError("no", "BAD")


def test_rejection_is_cached_and_replayed() -> None:
    runs = []

    def handler() -> None:
        runs.append(1)
        raise Rejected("no", code="BAD")

    @attached(device_with(handler, capacity=2))
    async def _(peer: Peer) -> None:
        expected = wire.HandlerError("no", "BAD", rejected=True)
        peer.acknowledges = False
        for tag in (1, 2):
            await peer.call(tag, "work", idempotent=True, request_id="r")
            assert (await result(peer, tag)).error == expected
        await peer.socket.close()
        peer = await peer.node.peer()
        await peer.welcome(resumed=True)
        assert (await peer.expect(wire.Result, token=b"t1")).error == expected

    assert runs == [1]


@pytest.mark.parametrize("code", ["two words", "é", "A\n", "x" * 65])
def test_invalid_code_raises_in_constructor(code: str) -> None:
    assert Rejected("no", code="x" * 64).code == "x" * 64
    with pytest.raises(ValueError, match="code must be at most 64"):
        Rejected("no", code=code)


def test_caller_gets_code_and_does_not_retry() -> None:
    rejection = failure(400, "NOT_EXECUTED", code="invalid_argument", reason="REJECTED", error_code="BAD")
    with http_node(lambda _: rejection) as node, Client(node.url) as client, pytest.raises(NotExecuted) as caught:
        client.call("g", "a", idempotent=True)
    assert len(node.requests) == 1
    [(_, multiplexed)] = decode_results(b"\x08\x01\x1a\x0b\x08\x03\x10\x1d\x18\x01\x52\x03BAD")
    stored = error_of({"reason": "REASON_REJECTED", "outcome": "OUTCOME_NOT_EXECUTED", "error_code": "BAD"})
    for error in (caught.value, multiplexed, stored):
        assert isinstance(error, NotExecuted)
        assert (error.reason, error.error_code) == ("REJECTED", "BAD")


def test_descriptions_are_announced() -> None:
    device = Device("board-1", group="boards")

    @device.action(description="Prints a page")
    def page() -> None:
        pass

    @device.action
    def plain() -> None:
        """Is not published."""

    @attached(device)
    async def _(peer: Peer) -> None:
        await peer.call(1, "page")
        await result(peer, 1)
        device.action("cut", description="Cuts the paper")(plain)
        update = await peer.expect(wire.Update)
        assert update.profile.descriptions == {"page": "Prints a page", "cut": "Cuts the paper"}


def test_invalid_descriptions_raise_at_registration() -> None:
    device = Device("board-1", group="boards")
    for description in ("a\nb", "\u202e", "é" * 129):
        with pytest.raises(ValueError, match="description must be"):
            device.action("a", description=description)
    for number in range(64):
        device.action(f"a{number}", description="é" * 128)(lambda: None)
    with pytest.raises(ValueError, match="in total"):
        device.action("a", description="x")(lambda: None)
    device.action("a")(lambda: None)
