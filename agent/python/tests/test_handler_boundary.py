"""A handler can only fail its own call, whatever it returns or raises."""

import asyncio
import builtins
import dataclasses
import functools
import json
import logging
import math
from concurrent.futures import Future
from contextlib import contextmanager
from datetime import date

import pytest
from device_node import Node, play
from hypothesis import example, given, settings
from hypothesis import strategies as st

from rollcall_gateway import Device, Reply
from rollcall_gateway._session import messages as wire
from rollcall_gateway._worker.outcomes import failure_of

JSON = "application/json"
SEEDED = settings(max_examples=40, derandomize=True, database=None, deadline=None)


def explode(*_):
    raise SystemExit("from a special method")


class Hostile:
    __str__ = __repr__ = __bool__ = __len__ = __iter__ = __getattr__ = explode


class HostileClass:
    __class__ = property(explode)


class HostileText(str):
    __str__ = encode = explode


class HostileBytes(bytes):
    __bytes__ = __len__ = __getitem__ = explode


class HostileDict(dict):
    items = explode


class HostileError(Exception):
    __str__ = __repr__ = __bool__ = explode
    __notes__ = __cause__ = __traceback__ = property(explode)


class FalsyError(Exception):
    def __len__(self):
        return 0


class SelfAwaiting:
    def __await__(self):
        yield from ()
        return self


@dataclasses.dataclass
class Box:
    content: object


def cycle():
    value = []
    value.append(value)
    return value


def deep():
    return functools.reduce(lambda inner, _: [inner], range(5_000), [])


# The strategies draw functions that create the values, because hypothesis itself inspects and prints what it draws.
def constant(value):
    return functools.partial(lambda drawn: drawn, value)


def call_with(function, *makers):
    return lambda: function(*(make() for make in makers))


texts = st.text(st.characters(exclude_categories=()) | st.sampled_from("\ud83d\udce9\0\n"), max_size=6)
plain = st.none() | st.booleans() | st.integers() | st.floats() | texts | st.binary(max_size=6)
plain |= st.decimals() | st.dates() | st.uuids() | st.complex_numbers()
odd = [Hostile, HostileClass, HostileText, HostileBytes, SelfAwaiting, object, cycle, deep, lambda: HostileDict(a=1)]
odd += [lambda: 10**5_000, lambda: "x" * 2_000_000, lambda: (each for each in "ab")]
values = st.recursive(
    plain.map(constant) | st.sampled_from(odd),
    lambda inner: (
        st.builds(call_with, st.just(lambda *items: list(items)), inner, inner)
        | st.builds(call_with, st.just(lambda key, item: {key: item}), texts.map(constant) | inner, inner)
        | st.builds(call_with, st.just(Box), inner)
    ),
    max_leaves=4,
)
metadata = st.builds(call_with, st.just(lambda key, item: {key: item}), texts.map(constant), values)
replies = st.builds(
    call_with,
    st.just(Reply),
    st.just(bytes) | values,
    st.just(str) | values,
    st.just(dict) | metadata | values,
)
BUILT_IN = [kind for kind in vars(builtins).values() if isinstance(kind, type) and issubclass(kind, BaseException)]
KINDS = [*BUILT_IN, asyncio.CancelledError, HostileError, FalsyError]
errors = st.builds(call_with, st.sampled_from(KINDS), values)


@contextmanager
def logged():
    """Collects the package's formatted log records, and checks that each can be encoded as UTF-8."""
    lines = []

    class Strict(logging.Handler):
        def emit(self, record):
            lines.append(self.format(record).encode().decode())

    logger, handler = logging.getLogger("rollcall_gateway"), Strict()
    logger.addHandler(handler)
    try:
        yield lines
    finally:
        logger.removeHandler(handler)


def results_of(*bodies):
    """Runs each function as a handler, in a thread and in the event loop, and checks that the device survives."""
    device, results = Device("board-1", group="boards", capacity=1), []

    async def in_loop(index):
        return bodies[index]()

    device.action("thread")(lambda index: bodies[index]())
    device.action("loop")(in_loop)
    device.action("ping")(lambda: "pong")

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        for index in range(len(bodies)):
            for action in ("thread", "loop"):
                tag = len(results) + 1
                await peer.call(tag, action, b"%d" % index, content_type=JSON)
                results.append(await peer.expect(wire.Result, tag=tag))
                if results[-1].payload_bytes > len(results[-1].payload):
                    await peer.send(wire.Credit(tag, results[-1].payload_bytes))
                    await peer.expect(wire.Chunk, tag=tag, last=True)
        await peer.call(10_000, "ping")
        assert (await peer.expect(wire.Result, tag=10_000)).payload == b'"pong"'

    play(device, script)
    return results


def raising(make):
    def body():
        raise make()

    return body


@SEEDED
@given(st.lists(values | replies, min_size=3, max_size=8))
@example(odd)
def test_any_result_is_sent_or_fails_only_its_call(makers) -> None:
    for result in results_of(*makers):
        assert result.error is None or result.error.message
        if result.content_type == JSON and result.payload_bytes == len(result.payload):
            json.loads(result.payload, parse_constant=pytest.fail, parse_int=str)


@SEEDED
@given(st.lists(errors, min_size=3, max_size=8))
@example([call_with(kind, constant("hall \ud83d")) for kind in KINDS])
def test_any_exception_is_logged_and_fails_only_its_call(makers) -> None:
    with logged() as lines:
        results = results_of(*map(raising, makers))
    assert all(result.error and result.error.message for result in results)
    assert sum(line.startswith("the handler of") for line in lines) == len(results)


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: SystemExit(3), "SystemExit: 3"),
        (KeyboardInterrupt, "KeyboardInterrupt"),
        (lambda: ValueError("hall \ud83d"), r"ValueError: hall \ud83d"),
        (lambda: FalsyError("empty"), "FalsyError: empty"),
        (HostileError, "HostileError"),
    ],
)
def test_original_exception_reaches_caller_and_log(make, message) -> None:
    with logged() as lines:
        results = results_of(raising(make))
    assert [message in result.error.message for result in results] == [True, True]
    assert sum(message in line and "raise make()" in line for line in lines) == 2


@pytest.mark.parametrize(
    ("reply", "sent"),
    [
        (Reply(bytearray(b"a"), None, None), (b"a", "", {})),
        (Reply(b"a", "image/png", {"camera": 2, "on": True}), (b"a", "image/png", {"camera": "2", "on": "true"})),
        (Reply("é"), ("é".encode(), "text/plain; charset=utf-8", {})),
        (Reply("é", "text/html; charset=latin-1"), (b"\xe9", "text/html; charset=latin-1", {})),
        (Reply({"on": date(2026, 1, 2)}, "", {"a": "b"}), (b'{"on":"2026-01-02"}', JSON, {"a": "b"})),
    ],
)
def test_reply_fields_are_converted(reply, sent) -> None:
    assert [(one.payload, one.content_type, one.metadata) for one in results_of(lambda: reply)] == [sent, sent]


def test_unencodable_result_error_names_cause() -> None:
    cases = {
        "Reply.metadata['a'] must be a string, not list": Reply(b"", "", {"a": []}),
        "Reply.metadata['a'] has a lone surrogate": Reply(b"", "", {"a": "\ud83d"}),
        "Reply.payload must be bytes or a string for 'image/png'": Reply({}, "image/png"),
        "surrogates not allowed": Reply("\ud83d"),
        "metadata and media type have 2000013 bytes": Reply(b"", "", {"a": "x" * 2_000_000}),
        "not JSON compliant": [math.nan],
    }
    results = results_of(*map(constant, cases.values()))
    for message, result in zip(cases, results[::2], strict=True):
        assert message in result.error.message


def test_replayed_reply_ignores_later_mutation() -> None:
    device, reply = Device("board-1", group="boards"), Reply(bytearray(b"first"), "", {"a": "b"})
    device.action("get")(lambda: reply)

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        await peer.call(1, "get")
        await peer.expect(wire.Result, tag=1)
        reply.payload[:], reply.metadata["a"] = b"later", object()
        peer.socket.transport.abort()
        peer = await mock.peer()
        await peer.welcome(resumed=True)
        await peer.expect(wire.Result, token=b"t1", payload=b"first", metadata={"a": "b"})

    play(device, script)


def test_undecodable_payload_does_not_reach_handler() -> None:
    device, calls = Device("board-1", group="boards"), []
    device.action("take")(calls.append)

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        for tag, (payload, kind) in enumerate([(b"{", JSON), (b"[" * 60_000, JSON), (b"\xe9", "text/plain")], 1):
            await peer.call(tag, "take", payload, content_type=kind)
            error = (await peer.expect(wire.Result, tag=tag)).error
            assert error.message.startswith("the handler was not called: the payload is not valid")

    play(device, script)
    assert not calls


def test_awaitable_handler_results_are_awaited() -> None:
    async def double(value):
        await asyncio.sleep(0)
        return 2 * value

    async def forgets_await(value):
        return double(value)

    class Doubler:
        async def __call__(self, value):
            return 2 * value

    def in_future(value):
        future = Future()
        future.set_result(2 * value)
        return future

    handlers = [
        lambda value: double(value),
        functools.wraps(double)(lambda *arguments: double(*arguments)),
        Doubler(),
        functools.partial(Doubler()),
        forgets_await,
        in_future,
    ]
    device = Device("board-1", group="boards")
    for tag, handler in enumerate(handlers, 1):
        device.action(str(tag))(handler)

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        for tag in range(1, len(handlers) + 1):
            await peer.call(tag, str(tag), b"21", content_type=JSON)
            assert (await peer.expect(wire.Result, tag=tag)).payload == b"42"

    play(device, script)


def test_awaitable_is_cancelled_after_handler_mutates_call() -> None:
    device, started = Device("board-1", group="boards"), asyncio.Event()

    async def waits(call):
        call.action = "another"
        started.set()
        await asyncio.Event().wait()

    device.action("waits")(lambda _, call: waits(call))

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        await peer.call(1, "waits", remaining=None)
        await started.wait()
        await peer.send(wire.Cancel(1))
        assert (await peer.expect(wire.Cancelled, tag=1)).executed

    play(device, script)


@pytest.mark.parametrize("run_in_task", [asyncio.gather, asyncio.create_task, lambda work: asyncio.wait_for(work, 60)])
def test_system_exit_in_subtask_fails_only_its_call(run_in_task) -> None:
    async def work():
        raise SystemExit(2)

    async def handler():
        await run_in_task(work())

    assert ["SystemExit: 2" in result.error.message for result in results_of(lambda: handler())] == [True, True]


def test_long_error_keeps_its_type_and_start() -> None:
    assert failure_of("a", OSError("camera: " + "€" * 3_000)).message == "OSError: camera: " + "€" * 335
