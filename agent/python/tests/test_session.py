"""Tests the protocol building blocks against the golden scripts and frames that all implementations share."""

import dataclasses

import pytest
from scripts import ROOT, check

from rollcall_gateway._session import messages as wire
from rollcall_gateway._session.backoff import EQUAL_JITTER, GRPC_JITTER, Backoff, advised
from rollcall_gateway._session.close import RECONNECT, Reconnect
from rollcall_gateway._session.codec import MalformedFrame, decode, encode
from rollcall_gateway._session.frame_scheduler import FrameScheduler, Part
from rollcall_gateway._session.idempotency import Answer, Bounds, Execution, IdempotencyTable, Refusal, call_digest
from rollcall_gateway._session.receive_credit import Assembly, ReceiveCredit
from rollcall_gateway._session.result_queue import ResultQueue


def test_frame_scheduler_matches_golden_script() -> None:
    frames: FrameScheduler[str, str] = FrameScheduler(10)

    def pop_all() -> str:
        sent = []
        while (frame := frames.pop()) is not None:
            is_part = isinstance(frame, Part)
            sent.append(f"{frame.key}+{len(frame.data)}{'.' if frame.last else ''}" if is_part else frame)
        return " ".join(sent) or "nothing"

    def run(words: list[str]) -> str:
        match words:
            case ["control", name]:
                frames.push_control(name)
            case ["small", name, *times]:
                for _ in range(int(times[0]) if times else 1):
                    frames.push_small(name)
            case ["payload", name, size]:
                frames.push_large(name, None, bytes(int(size)))
            case ["large", name, size]:
                frames.push_large(name, name, bytes(int(size)))
            case ["window", size]:
                frames.window = int(size)
            case ["credit", name, size]:
                frames.add_credit(name, int(size))
            case ["drop", name]:
                return f"{frames.drop(lambda key: key == name)} bytes"
            case ["pop"]:
                return pop_all()
            case _:
                raise AssertionError(words)
        return ""

    check("frame_scheduler.txt", run)


def test_result_queue_matches_golden_script() -> None:
    queue = ResultQueue()
    queue.set_chunk_bytes(10)

    def send_all() -> str:
        sent = []
        while frame := queue.pop():
            body, done = frame.body, "" if frame.call is None else "!"
            if isinstance(body, wire.Pong):
                sent.append("p")
            elif isinstance(body, wire.AckRequest):
                sent.append("a")
            elif isinstance(body, wire.Cancelled):
                sent.append(f"x{body.tag}{done}")
            elif isinstance(body, wire.Result):
                sent.append(f"r{body.tag}{done}")
            else:
                assert isinstance(body, wire.Chunk)
                sent.append(f"{'l' if body.last else 'c'}{body.tag}{done}")
        return " ".join(sent)

    def run(words: list[str]) -> str:
        match words:
            case ["pong", *times]:
                for _ in range(int(times[0]) if times else 1):
                    queue.push(0, wire.Pong(1))
            case ["result", slot, tag, size]:
                result = wire.Result(tag=int(tag), payload=bytes(int(size)), payload_bytes=int(size))
                queue.push_result(int(slot), int(tag) or None, result)
            case ["ack-request"]:
                queue.request_ack()
            case ["window", size]:
                queue.set_window(int(size))
            case ["credit", slot, tag, size]:
                queue.add_credit(int(slot), int(tag), int(size))
            case ["cancel", slot, tag]:
                queue.cancel(int(slot), int(tag))
            case ["discard", slot]:
                queue.discard(int(slot))
            case ["send"]:
                return send_all()
            case _:
                raise AssertionError(words)
        return ""

    check("result_queue.txt", run)
    assert len(queue) == 0


@pytest.mark.parametrize(("window", "credit"), [(100, 0), (0, 7)])
def test_large_result_is_chunked_without_loss(window: int, credit: int) -> None:
    queue, payload = ResultQueue(), bytes(range(95))
    queue.set_chunk_bytes(10)
    queue.set_window(window)
    queue.push_result(1, 5, wire.Result(tag=5, payload=payload, payload_bytes=95))
    got, done = b"", False
    while frame := queue.pop():
        assert not done
        part = frame.body.payload if isinstance(frame.body, wire.Result) else frame.body.data
        got, done = got + part, frame.call == 5
        queue.add_credit(1, 5, credit)
    assert (got, done) == (payload, True)


def test_receive_credit_matches_golden_script() -> None:
    credit: ReceiveCredit[str] = ReceiveCredit(10)

    def run(words: list[str]) -> str:
        effects = []
        match words:
            case ["begin", name, size]:
                assert credit.begin(name, int(size))
            case ["take", name, size]:
                if not credit.begin(name, int(size), on_credit=False):
                    effects.append(f"{name} is refused")
            case ["pass", name, size]:
                credit.let_pass(name, int(size))
            case ["end", name]:
                credit.end(name)
            case _:
                raise AssertionError(words)
        while given := credit.next_credit():
            effects.append(f"{given[0]} {given[1]}")
        return "\n".join(effects)

    check("receive_credit.txt", run)


def test_chunked_payload_must_match_announced_length() -> None:
    assembly = Assembly(b"abc", 9)
    assert assembly.push(b"def", last=False) is None
    assert assembly.push(b"ghi", last=True) == b"abcdefghi"
    for expected, last in ((9, True), (6, False), (5, True)):
        with pytest.raises(ValueError, match="do not add up"):
            Assembly(b"abc", expected).push(b"def", last=last)


def test_idempotency_table_matches_golden_script() -> None:
    table: IdempotencyTable[str, str] = IdempotencyTable(Bounds(100, 3, 1_000, 3))
    executions: dict[str, Execution[str]] = {}
    stops: dict[str, str] = {}

    def known(key: str, payload: str, now: int, waiter: str | None) -> str:
        found = table.find(key, payload.encode(), now)
        name = waiter or key
        if isinstance(found, Refusal):
            return f"{name} is refused: {found.value}"
        if isinstance(found, Answer):
            return f"{name} {'gets' if waiter else 'has'} the {found.answer}"
        if waiter is None:
            return f"{key} runs, stopped by {stops.get(key, '?')}" if found else f"{key} is new"
        if found is None:
            executions[key] = Execution([waiter])
            stops.pop(key, None)
            table.begin(key, payload.encode(), executions[key])
            return f"execute {key}"
        found.waiters.append(waiter)
        return f"{waiter} joins"

    def end(key: str, answer: Answer[str] | None, now: int) -> str:
        waiters, executions[key].waiters = executions[key].waiters, []
        table.finish(executions[key], answer, now)
        return f"answers [{' '.join(waiters)}]"

    def run(words: list[str]) -> str:
        now = int(words[0])
        match words[1:]:
            case ["call", waiter, key, payload]:
                return known(key, payload, now, waiter)
            case ["find", key, payload]:
                return known(key, payload, now, None)
            case ["started", key]:
                stops[key] = f"stop {key}"
                return ""
            case ["executed", key, size]:
                return end(key, Answer(f"answer of {key}", int(size)), now)
            case ["void", key]:
                return end(key, None, now)
            case ["leave", waiter]:
                found = [(key, each) for key, each in executions.items() if waiter in each.waiters]
                if not found:
                    return "too late"
                return f"{waiter} leaves the others" if found[0][1].leave(waiter) else stops[found[0][0]]
            case ["vanish", waiter]:
                next(each for each in executions.values() if waiter in each.waiters).waiters.remove(waiter)
                return f"{waiter} is gone"
        raise AssertionError(words)

    check("idempotency.txt", run)


def test_call_digest_depends_on_action_and_payload() -> None:
    assert call_digest("ab", b"c") != call_digest("a", b"bc")
    assert call_digest("a", b"xyz") != call_digest("b", b"xyz")


def test_close_code_handling_matches_protocol_documentation() -> None:
    lines = (ROOT / "docs/devices/protocol.md").read_text().splitlines()
    first = next(at for at, line in enumerate(lines) if line.startswith("| code |")) + 2
    documented = {}
    for line in lines[first:]:
        if not line.startswith("|"):
            break
        code, _, _, how = (cell.strip() for cell in line.strip("|").split(" | "))
        rules = {
            "slowly": Reconnect.SLOWLY,
            "not for a minute": Reconnect.AFTER_MINUTE,
            "stop: ": Reconnect.NEVER,
            "on another ": Reconnect.ELSEWHERE,
            "with back-off": Reconnect.RETRY,
            "come back": Reconnect.RETRY,
        }
        documented[wire.CloseCode[code.strip("`")]] = next(
            rule for words, rule in rules.items() if how.startswith(words)
        )
    assert documented == RECONNECT
    assert set(documented) == set(wire.CloseCode)


def test_backoff_doubles_up_to_maximum() -> None:
    backoff = Backoff(0.05, 2.0, GRPC_JITTER)
    assert [round(backoff.pause(n, 0.5), 3) for n in range(8)] == [0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 2.0, 2.0]
    for random in (0.0, 0.3, 1.0):
        assert 0.025 <= Backoff(0.05, 2.0, EQUAL_JITTER).pause(0, random) <= 0.05
        assert 10 <= advised(10, random) <= 11


PROFILE = wire.Profile(["sign", "hz"], {"site": "hz1"}, ["echo", "show"], 65_536)
FRAMES = [
    wire.Hello(1, 2, "agent/0.1.0", credit=True),
    wire.Attach(
        namespace="blue",
        device_id="phone-1",
        instance=2**64 - 1,
        attach_number=3,
        profile=PROFILE,
        cluster_id="k",
        newest_epoch=1 << 40,
        resume_token=b"resume",
        running=[b"runs", b"runs too"],
        finished=[b"finished"],
        gone=[b"gone"],
        lists_all=True,
    ),
    wire.Update(4, PROFILE),
    wire.Detach("stopping"),
    wire.Result(5, b"call", 6, b"first part", 70_000, "text/plain", {"key": "value"}, wire.HandlerError("broken")),
    wire.Cancelled(5, True, b"call"),
    wire.Refused(5, wire.RefusedReason.REPLY_LOST, "given up"),
    wire.Pong(7),
    wire.Event("door", b"open"),
    wire.Credentials("secret"),
    wire.Started(5),
    wire.Streams(2),
    wire.Welcome(1, "n1", "k", 70_000.5, 1 << 34, 65_536, 1_024, ["n1:7401", "n2:7401"], 70_000.5, True),
    wire.Attached("k", 1 << 40, b"resume", True, True),
    wire.AttachRefused(wire.CloseCode.OVERLOADED, "full", 70_000.5, ["n2:7401"]),
    wire.Call(
        tag=5,
        token=b"call",
        epoch=6,
        action="echo",
        request_id="r",
        remaining=70_000.5,
        payload=b"first part",
        payload_bytes=70_000,
        content_type="text/plain",
        metadata={"key": "value"},
        idempotent=True,
        group="sign",
    ),
    wire.Cancel(5, b"call"),
    wire.Ping(7),
    wire.Superseded(8, True),
    wire.Reauth(70_000.5),
    wire.GoAway(wire.CloseCode.GOING_AWAY, 70_000.5, ["n2:7401"], "drain"),
    wire.Closed(wire.CloseCode.TOO_SLOW, "does not read", 70_000.5),
    wire.Updated(4),
    wire.AckRequest(),
    wire.Ack(70_000),
    wire.Resend([b"call"], 6),
    wire.Missing([b"call"], 6),
    wire.Stopping(),
    wire.Window(70_000),
    wire.Chunk(5, b"part", True),
    wire.Credit(5, 70_000, 1),
]


def test_frame_encoding_matches_released_frames() -> None:
    frames = {type(frame).__name__: frame for frame in FRAMES}
    sides = {"agent": wire.FROM_DEVICE, "node": wire.FROM_NODE}
    seen = []
    for line in (ROOT / "proto/session/released/frames.txt").read_text().splitlines():
        side, name, digits = line.split()
        data = bytes.fromhex(digits)
        assert wire.decode_frame(sides[side], data) == (300, frames[name]), name
        assert wire.encode_frame(sides[side], 300, frames[name]).hex() == digits, name
        seen.append(name)
    bodies = [body.__name__ for body in (*wire.FROM_DEVICE, *wire.FROM_NODE)]
    assert sorted(seen) == sorted(bodies)


def test_unknown_fields_are_skipped() -> None:
    newer = encode(wire.Ping(7)) + bytes.fromhex("f00701" + "fa0702aaaa" + "fd0700000000" + "f9070000000000000000")
    assert decode(wire.Ping, newer) == wire.Ping(7)
    assert wire.decode_frame(wire.FROM_NODE, bytes.fromhex("0801fa0700")) == (1, None)


@pytest.mark.parametrize(
    "digits",
    ["08", "4a05", "4a0208", "0a00", "4801", "4a020a00", "ffffffffffffffffffffff01", "4b", "0001", "120312" + "01ff"],
)
def test_malformed_frames_are_rejected(digits: str) -> None:
    with pytest.raises(MalformedFrame):
        wire.decode_frame(wire.FROM_NODE, bytes.fromhex(digits))


def test_durations_keep_fractions_and_are_clamped() -> None:
    assert decode(wire.Reauth, encode(wire.Reauth(0.0))) == wire.Reauth(0.0)
    assert decode(wire.Reauth, encode(wire.Reauth(0.25))) == wire.Reauth(0.25)
    negative = bytes.fromhex("0a0b08" + "ffffffffffffffffff01")
    assert decode(wire.Reauth, negative) == wire.Reauth(0.0)
    endless = decode(wire.Reauth, encode(wire.Reauth(1e12)))
    assert dataclasses.astuple(endless)[0] == 365 * 24 * 3_600
